//! Parses properties files in their common variants: for Java's tools or kcat, from a shell, handwritten, or saved on
//! Windows.
//!
//! ```text
//!   bytes --> text --> lines --> name and value --+--> a name or a credential: verbatim
//!                                                 '--> any other: lines joined, without comment, quotes and escapes
//! ```
//!
//! An error names the line but never quotes it, since it may contain a password.

mod values;

use self::values::{JAAS, PEM, is_verbatim, normalize_value, unquoted, warning};
use crate::parse::{self, is_property_name, text_file};

/// A property and its line number.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    line: usize,
    section: usize,
    name: String,
    value: String,
}

/// The contents of a file.
#[derive(Debug, Default)]
pub(crate) struct ParsedFile {
    pub(crate) pairs: Vec<(String, String)>,
    /// Warnings about ambiguous lines, which say how they were interpreted.
    pub(crate) warnings: Vec<String>,
}

const EXPECTED: &str = "not of the form property=value";

/// Reads the properties of a file.
///
/// # Errors
/// If a line is invalid. The error has the line number and the reason.
pub(super) fn read(bytes: &[u8]) -> Result<ParsedFile, String> {
    let text = text_file::decode(bytes)?;
    let lines: Vec<&str> = text.lines().collect();
    let mut entries: Vec<Entry> = Vec::new();
    let mut warnings = Vec::new();
    let (mut at, mut section) = (0, 0);
    while at < lines.len() {
        let line = lines[at].trim();
        let number = at + 1;
        at += 1;
        if is_empty(line) || line == "---" {
            continue;
        }
        if is_section(line) {
            section += 1;
            continue;
        }
        let error = |error: &str| Err(format!("line {number}: {error}"));
        if line.starts_with(['{', '[', '}', ']']) {
            return error(
                "this is JSON: write each property on a line of its own, as property=value",
            );
        }
        let Some((name, value)) = split_property(line) else {
            return error(EXPECTED);
        };
        let is_indented = |line: &&str| line.starts_with([' ', '\t']) && !line.trim().is_empty();
        if value.is_empty() && line.ends_with(':') && lines.get(at).is_some_and(is_indented) {
            return error(
                "nested names are not supported: write the full name, such as group.id=orders",
            );
        }
        let mut entry = |value| {
            entries.push(Entry {
                line: number,
                section,
                name: name.to_owned(),
                value,
            });
        };
        if is_verbatim(name) && !value.contains(PEM) {
            // In a line of a shell script or of YAML, quotes don't belong to the value.
            let Ok((_, value)) = parse::property(line) else {
                entry(unquoted(value).to_owned());
                continue;
            };
            if let Some(with) = warning(&value) {
                warnings.push(format!(
                    "line {number}: the value of `{name}` is used verbatim, including its {with}"
                ));
            }
            entry(value);
            continue;
        }
        let Some((value, lines)) = join_continuations(name, value, &lines[at..]) else {
            return error("the key or certificate that begins here has no END line");
        };
        at += lines;
        entry(normalize_value(name, &value));
    }
    check_sections_agree(&entries)?;
    let pairs = entries.into_iter().map(|entry| (entry.name, entry.value));
    Ok(ParsedFile {
        pairs: pairs.collect(),
        warnings,
    })
}

/// Returns the value joined with its continuation lines, and the number of those lines. `None` for an unterminated PEM
/// key or certificate.
fn join_continuations(name: &str, value: &str, lines: &[&str]) -> Option<(String, usize)> {
    let mut value = value.to_owned();
    let mut lines_left = lines.iter().peekable();
    // PEM and JAAS values contain equals signs. In other values, a line that parses as a property is not a
    // continuation.
    let has_equals_signs = value.contains(PEM) || name == JAAS;
    while is_continued(&value) {
        let next = lines_left.next_if(|next| {
            has_equals_signs || (!is_empty(next.trim()) && parse::property(next).is_err())
        });
        let Some(next) = next else { break };
        value.pop();
        value.push_str(next.trim());
    }
    if value.contains(PEM) {
        while value.rfind("-----END") < value.rfind(PEM)
            || lines_left
                .peek()
                .is_some_and(|next| next.trim().starts_with(PEM))
        {
            value.push('\n');
            value.push_str(lines_left.next()?.trim());
        }
    }
    Some((value, lines.len() - lines_left.len()))
}

fn is_empty(line: &str) -> bool {
    let is_comment = ["#", "!", ";", "//"]
        .iter()
        .any(|mark| line.starts_with(mark));
    line.is_empty() || is_comment
}

/// Returns true for a section such as `[default]`, which the files of some clients have.
fn is_section(line: &str) -> bool {
    let name = line
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    name.is_some_and(is_property_name)
}

/// Returns true if the line ends in a backslash that continues it, and not in an escaped one.
fn is_continued(line: &str) -> bool {
    line.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1
}

/// Splits a line into name and value. Between them is an equals sign or a colon, or a space if the name has a dot.
fn split_property(line: &str) -> Option<(&str, &str)> {
    let line = line.trim();
    let words = ["export ", "set "];
    let unset = words.iter().find_map(|word| line.strip_prefix(word));
    let line = unset.map_or(line, str::trim_start);
    let is_separator = |c: char| c == '=' || c == ':' || c.is_whitespace();
    let (name, rest) = line.split_at(line.find(is_separator)?);
    let rest = rest.trim_start();
    let value = rest.strip_prefix(['=', ':']);
    let name = unquoted(name);
    let fits = is_property_name(name) && (value.is_some() || name.contains('.'));
    fits.then(|| (name, value.unwrap_or(rest).trim()))
}

/// Checks that the sections form one configuration, rather than alternatives with conflicting values.
fn check_sections_agree(entries: &[Entry]) -> Result<(), String> {
    for (at, entry) in entries.iter().enumerate() {
        let twice = entries[..at].iter().find(|before| {
            before.name == entry.name
                && before.section != entry.section
                && before.value != entry.value
        });
        if let Some(before) = twice {
            return Err(format!(
                "line {}: another section has this property too, on line {}: keep only the one that you mean",
                entry.line, before.line
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn pairs(bytes: &[u8]) -> Result<Vec<(String, String)>, String> {
        read(bytes).map(|found| found.pairs)
    }

    #[track_caller]
    fn assert_read(text: &str, expected: &[(&str, &str)]) {
        let expected: Vec<_> = expected
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        assert_eq!(pairs(text.as_bytes()).unwrap(), expected, "{text:?}");
    }

    #[test]
    fn skips_comments_and_blank_lines() {
        assert_read(
            "# all\n\n a.b = c d \n!x\n; y\nsasl.password=p=q\r\n",
            &[("a.b", "c d"), ("sasl.password", "p=q")],
        );
    }

    #[test]
    fn accepts_javas_separators() {
        for line in [
            "group.id=g",
            "group.id = g",
            "group.id: g",
            "group.id:g",
            "group.id g",
            "group.id\tg",
            "\"group.id\": \"g\"",
            "'group.id'='g'",
            "export group.id=g",
            "export group.id=\"g\"",
            "set group.id=g",
            "[default]\ngroup.id=g",
            "---\ngroup.id: g",
        ] {
            assert_read(line, &[("group.id", "g")]);
        }
        assert_read("acks=all\nretries: 3", &[("acks", "all"), ("retries", "3")]);
        assert_read(
            "bootstrap.servers=a:1,\\\n  b:2",
            &[("bootstrap.servers", "a:1,b:2")],
        );
    }

    /// Only surrounding whitespace is removed. Without its quotes or escapes, a group name would select another group,
    /// which has no commits and rereads everything. An altered password would be rejected.
    #[test]
    fn names_and_credentials_are_verbatim() {
        for line in [
            "group.id=\"billing\"",
            "group.id=orders # mine",
            "group.instance.id='a'",
            "transactional.id=a\\\\b",
            "client.id=a\\:b\\ \\u00fc",
            "client.rack=\"eu\\=1\"",
            "topic.blacklist=^a\\\\.b",
            "sasl.username=\"ann\"",
            "sasl.password=a\\\\b\\:c\\!d",
            "sasl.password=it ends so\\",
            "sasl.password=\"p # q\"",
            "ssl.key.password='a\\#b'\\",
        ] {
            let (name, value) = line.split_once('=').unwrap();
            assert_read(
                &format!("{line}\n  acks=all"),
                &[(name, value), ("acks", "all")],
            );
        }
    }

    #[test]
    fn suspicious_verbatim_values_warn() {
        let text = "group.id=\"hunter2\"\nacks=\"all\"\nsasl.password=hunter2\\\\\nclient.id=hunter2 # x\n\
                    export client.rack=\"hunter2\"\nsasl.username=hunter2#";
        let expected_text = read(text.as_bytes()).unwrap().warnings;
        let verbatim = "is used verbatim, including its";
        assert_eq!(
            expected_text,
            [
                format!("line 1: the value of `group.id` {verbatim} quotes"),
                format!("line 3: the value of `sasl.password` {verbatim} backslashes"),
                format!("line 4: the value of `client.id` {verbatim} `#` and what follows"),
            ]
        );
    }

    #[test]
    fn strips_trailing_comments_from_plain_values() {
        assert_read(
            "session.timeout.ms=6000 # six seconds\nbootstrap.servers=a:9092 # prod\nacks=\"all\"\t# each",
            &[
                ("session.timeout.ms", "6000"),
                ("bootstrap.servers", "a:9092"),
                ("acks", "all"),
            ],
        );
    }

    /// If each continuation line were parsed as a property, the error would name `username` and `password` instead of
    /// sasl.jaas.config.
    #[test]
    fn jaas_config_is_one_value() {
        let jaas = "sasl.jaas.config=Plain required \\\n  username=\"ann\" \\\n  password=\"x\";";
        assert_read(
            &format!("{jaas}\ngroup.id=g"),
            &[
                (
                    "sasl.jaas.config",
                    "Plain required username=\"ann\" password=\"x\";",
                ),
                ("group.id", "g"),
            ],
        );
    }

    #[test]
    fn existing_path_is_verbatim() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a # b\\ c.pem");
        std::fs::write(&path, "").unwrap();
        let path = path.to_str().unwrap();
        let text = format!("ssl.ca.location={path}\nssl.key.location=\"/no/such\" # yet");
        assert_read(
            &text,
            &[("ssl.ca.location", path), ("ssl.key.location", "/no/such")],
        );
    }

    /// A path that ends in a backslash must not continue its line.
    #[test]
    fn trailing_backslash_does_not_join_a_property() {
        assert_read(
            "ssl.ca.location=C:\\certs\\\n  group.id=g",
            &[("ssl.ca.location", "C:\\certs\\"), ("group.id", "g")],
        );
    }

    #[test]
    fn unescapes_only_javas_escapes() {
        assert_read(
            "bootstrap.servers=a\\:9092,b\\:9092\nssl.ca.location=/a\\=b\\ \\u00fc",
            &[
                ("bootstrap.servers", "a:9092,b:9092"),
                ("ssl.ca.location", "/a=b ü"),
            ],
        );
        assert_read(
            "ssl.ca.location=C:\\certs\\unix\\ca.pem",
            &[("ssl.ca.location", "C:\\certs\\unix\\ca.pem")],
        );
    }

    #[test]
    fn pem_key_may_span_lines() {
        let key = "-----BEGIN KEY-----\nhunter2==\n-----END KEY-----";
        for text in [
            format!("ssl.key.pem={key}\ngroup.id=g"),
            format!("ssl.key.pem=\"{key}\"\ngroup.id=g"),
            format!("ssl.key.pem={}\ngroup.id=g", key.replace('\n', "\\n")),
            format!("ssl.key.pem={}\ngroup.id=g", key.replace('\n', "\\n\\\n  ")),
        ] {
            let read = pairs(text.as_bytes()).unwrap();
            assert_eq!(read[0].1.replace("\\n", "\n"), key);
            assert_eq!(read[1..], [("group.id".to_owned(), "g".to_owned())]);
        }
        let chain = [key; 3].join("\n");
        assert_read(
            &format!("ssl.ca.pem={chain}\ngroup.id=g"),
            &[("ssl.ca.pem", &chain), ("group.id", "g")],
        );
    }

    #[test]
    fn errors_give_line_number_without_quoting() {
        for (text, expected_text) in [
            ("a=b\nhunter2\n", "line 2: not of the form property=value"),
            (
                "a=b\nthe hunter2\n",
                "line 2: not of the form property=value",
            ),
            ("{\"sasl.password\": \"hunter2\"}", "line 1: this is JSON"),
            (
                "{\n\"sasl.password\": \"hunter2\"\n}",
                "line 1: this is JSON",
            ),
            ("kafka:\n  sasl.password: hunter2", "line 1: nested names"),
            ("- sasl.password: hunter2", "line 1: not of the form"),
            (
                "ssl.key.pem=-----BEGIN KEY-----\nhunter2",
                "line 1: the key",
            ),
            (
                "[a]\ngroup.id=hunter2\n[b]\ngroup.id=x",
                "line 4: another section",
            ),
            ("=hunter2", "line 1: not of the form"),
        ] {
            let error = pairs(text.as_bytes()).unwrap_err();
            assert!(error.starts_with(expected_text), "{text:?}: {error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
