//! Reads files of properties in all the ways in which people have them: for Java's tools or kcat, from a shell, written
//! by hand, or saved on Windows.
//!
//! ```text
//!   bytes --> text --> lines --> name and value --+--> a name or a credential: as it stands
//!                                                 '--> any other: lines joined, without comment, quotes and escapes
//! ```
//!
//! An error names the line but never quotes it, since it may contain a password.

mod values;

use self::values::{JAAS, PEM, doubt, plain, stands, unquoted};
use crate::small_file;
use crate::units::{self, is_property_name};

/// A property and its line.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    line: usize,
    section: usize,
    name: String,
    value: String,
}

/// The contents of a file.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) pairs: Vec<(String, String)>,
    /// Lines that may have been meant differently, and how they were read.
    pub(crate) doubts: Vec<String>,
}

const EXPECTED: &str = "not of the form property=value";

/// Reads the properties of a file.
///
/// # Errors
/// If a line can't be used. The error has its number and the reason.
pub(super) fn read(bytes: &[u8]) -> Result<Found, String> {
    let text = small_file::decoded(bytes);
    let lines: Vec<&str> = text.lines().collect();
    let mut entries: Vec<Entry> = Vec::new();
    let mut doubts = Vec::new();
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
        let fault = |fault: &str| Err(format!("line {number}: {fault}"));
        if line.starts_with(['{', '[', '}', ']']) {
            return fault(
                "this is JSON: write each property on a line of its own, as property=value",
            );
        }
        let Some((name, value)) = parts(line) else {
            return fault(EXPECTED);
        };
        let is_indented = |line: &&str| line.starts_with([' ', '\t']) && !line.trim().is_empty();
        if value.is_empty() && line.ends_with(':') && lines.get(at).is_some_and(is_indented) {
            return fault(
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
        if stands(name) && !value.contains(PEM) {
            // In a line of a shell script or of YAML, quotes don't belong to the value.
            let Ok((_, value)) = units::property(line) else {
                entry(unquoted(value).to_owned());
                continue;
            };
            if let Some(with) = doubt(&value) {
                doubts.push(format!(
                    "line {number}: the value of `{name}` is taken as it stands, with its {with}"
                ));
            }
            entry(value);
            continue;
        }
        let Some((value, lines)) = whole(name, value, &lines[at..]) else {
            return fault("the key or certificate that begins here has no end");
        };
        at += lines;
        entry(plain(name, &value));
    }
    one_cluster(&entries)?;
    let pairs = entries.into_iter().map(|entry| (entry.name, entry.value));
    Ok(Found {
        pairs: pairs.collect(),
        doubts,
    })
}

/// Returns the value with its continuation lines, and how many lines these are. `None` for a key or a certificate
/// without an end.
fn whole(name: &str, value: &str, lines: &[&str]) -> Option<(String, usize)> {
    let mut value = value.to_owned();
    let mut lines_left = lines.iter().peekable();
    // In other values, a line that is a property by itself does not continue the one before.
    let has_equals_signs = value.contains(PEM) || name == JAAS;
    while goes_on(&value) {
        let next = lines_left.next_if(|next| {
            has_equals_signs || (!is_empty(next.trim()) && units::property(next).is_err())
        });
        let Some(next) = next else { break };
        value.pop();
        value.push_str(next.trim());
    }
    if value.contains(PEM) {
        while !value.contains("-----END") {
            value.push('\n');
            value.push_str(lines_left.next()?.trim());
        }
        value = value.replace("\\n", "\n");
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
fn goes_on(line: &str) -> bool {
    line.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1
}

/// Splits a line into name and value. Between them is an equals sign or a colon, or a space if the name has a dot.
fn parts(line: &str) -> Option<(&str, &str)> {
    let line = line.trim();
    let words = ["export ", "set "];
    let unset = words.iter().find_map(|word| line.strip_prefix(word));
    let line = unset.map_or(line, str::trim_start);
    let is_between = |c: char| c == '=' || c == ':' || c.is_whitespace();
    let (name, rest) = line.split_at(line.find(is_between)?);
    let rest = rest.trim_start();
    let value = rest.strip_prefix(['=', ':']);
    let name = unquoted(name);
    let fits = is_property_name(name) && (value.is_some() || name.contains('.'));
    fits.then(|| (name, value.unwrap_or(rest).trim()))
}

/// Checks that sections are parts of one configuration, and not several of which only one is meant.
fn one_cluster(entries: &[Entry]) -> Result<(), String> {
    for (at, entry) in entries.iter().enumerate() {
        let twice = entries[..at].iter().find(|before| {
            before.name == entry.name
                && before.section != entry.section
                && before.value != entry.value
        });
        if let Some(before) = twice {
            return Err(format!(
                "line {}: another section has this property too, on line {}: leave in the file what is meant",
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
    fn a_file_of_properties_has_comments_and_blank_lines() {
        assert_read(
            "# all\n\n a.b = c d \n!x\n; y\nsasl.password=p=q\r\n",
            &[("a.b", "c d"), ("sasl.password", "p=q")],
        );
    }

    #[test]
    fn between_name_and_value_is_what_java_takes() {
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

    /// Removes only the blanks around each value. A group's name without its quotes or escapes would name another
    /// group, which has no commits and reads everything again. A changed password would be refused.
    #[test]
    fn a_name_or_a_credential_is_taken_as_it_stands() {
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
    fn who_may_have_meant_another_name_is_told_how_it_was_read() {
        let text = "group.id=\"hunter2\"\nacks=\"all\"\nsasl.password=hunter2\\\\\nclient.id=hunter2 # x\n\
                    export client.rack=\"hunter2\"\nsasl.username=hunter2#";
        let told = read(text.as_bytes()).unwrap().doubts;
        let as_it_stands = "is taken as it stands, with its";
        assert_eq!(
            told,
            [
                format!("line 1: the value of `group.id` {as_it_stands} quotes"),
                format!("line 3: the value of `sasl.password` {as_it_stands} backslashes"),
                format!("line 4: the value of `client.id` {as_it_stands} `#` and what follows"),
            ]
        );
    }

    #[test]
    fn a_comment_behind_a_value_is_taken_off_where_it_can_be_no_part_of_it() {
        assert_read(
            "session.timeout.ms=6000 # six seconds\nbootstrap.servers=a:9092 # prod\nacks=\"all\"\t# each",
            &[
                ("session.timeout.ms", "6000"),
                ("bootstrap.servers", "a:9092"),
                ("acks", "all"),
            ],
        );
    }

    /// Fails if each line is read as a property: the refusal then names these instead.
    #[test]
    fn javas_credentials_are_one_value() {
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
    fn a_path_that_is_there_is_taken_as_it_stands() {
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

    /// Files with such lines worked before continued lines were supported.
    #[test]
    fn a_backslash_at_the_end_joins_no_line_that_is_a_property() {
        assert_read(
            "ssl.ca.location=C:\\certs\\\n  group.id=g",
            &[("ssl.ca.location", "C:\\certs\\"), ("group.id", "g")],
        );
    }

    #[test]
    fn a_file_may_be_saved_in_any_way() {
        let text = "group.id=größe\r\nclient.id=c\r\n";
        let expected = pairs(text.as_bytes()).unwrap();
        assert_eq!(expected[0].1, "größe");
        let marked = format!("\u{feff}{text}");
        let wide = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            marked.encode_utf16().flat_map(bytes).collect()
        };
        let latin: Vec<u8> = text.chars().map(|c| c as u8).collect();
        for saved in [
            marked.clone().into_bytes(),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
            latin,
            text.replace('\n', "").into_bytes(),
        ] {
            assert_eq!(pairs(&saved).unwrap(), expected);
        }
    }

    #[test]
    fn what_java_escapes_is_taken_back_and_other_backslashes_stay() {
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
    fn a_key_in_pem_may_have_its_lines() {
        let key = "-----BEGIN KEY-----\nhunter2==\n-----END KEY-----";
        for text in [
            format!("ssl.key.pem={key}\ngroup.id=g"),
            format!("ssl.key.pem=\"{key}\"\ngroup.id=g"),
            format!("ssl.key.pem={}\ngroup.id=g", key.replace('\n', "\\n")),
            format!("ssl.key.pem={}\ngroup.id=g", key.replace('\n', "\\n\\\n  ")),
        ] {
            assert_read(&text, &[("ssl.key.pem", key), ("group.id", "g")]);
        }
    }

    #[test]
    fn what_can_not_be_read_is_told_by_its_line_and_not_quoted() {
        for (text, told) in [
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
            let refused = pairs(text.as_bytes()).unwrap_err();
            assert!(refused.starts_with(told), "{text:?}: {refused}");
            assert!(!refused.contains("hunter2"), "{refused}");
        }
    }
}
