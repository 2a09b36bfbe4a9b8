//! Type-checks the last release's examples and the Rust code of its manual against today's library.
//!
//! Each program and each code block becomes a module of one crate, `compat/released_code.rs`. That is a target of the workspace, so
//! it uses the libraries that the tests have built.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use keyway_tests::{command, released};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag, TagEnd};
use serde_json::Value;

use super::breaks::{Kind, assert_accepted};
use super::{files_below, read};

/// Those of `./check`, and the one that enables the target.
const FEATURES: &str =
    "keyway-sim/mutants,keyway-causal-sim/mutants,keyway-cli/otel,keyway-compat/released-code";

/// The folders of the crates that users import.
const USER_CRATES: [&str; 5] = ["engine", "stages", "registry", "receipts", "otel"];

/// The folders of the crates from which those re-export names.
const INTERNAL_CRATES: [&str; 5] = ["core", "offsets", "rider", "records", "causal"];

#[test]
#[ignore = "upgrade"]
fn examples_and_manual_still_compile() {
    let tree = released::LAST.tree();
    let mut code = Code::new(&tree);
    code.add_examples();
    let examples = code.modules.len();
    for page in manual(&tree) {
        code.add_blocks(&page, &read(&page));
    }
    let blocks = code.modules.len() - examples;
    for source in sources(&tree, &["engine"]) {
        code.add_blocks(&source, &doc_comments(&read(&source)));
    }
    let counts = [examples, blocks, code.modules.len() - examples - blocks];
    println!("programs, blocks of the manual and of rustdoc: {counts:?}");
    assert!(counts.iter().all(|&count| count > 10), "{counts:?}");

    assert_accepted(Kind::Rust, &(&code.errors() | &removed_names(&tree)));
}

// ---- the release's documents ----

/// Returns the README and the book's pages.
fn manual(tree: &Path) -> Vec<PathBuf> {
    let contents = read(&tree.join("docs/SUMMARY.md"));
    let pages = Parser::new(&contents).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. }) => Some(tree.join("docs").join(&*dest_url)),
        _ => None,
    });
    let pages = pages.chain(["README.md", "engine/README.md"].map(|page| tree.join(page)));
    Vec::from_iter(pages.map(|page| page.canonicalize().expect("a page")))
}

fn sources(tree: &Path, crates: &[&str]) -> Vec<PathBuf> {
    let files = crates
        .iter()
        .flat_map(|name| files_below(&tree.join(name).join("src")));
    Vec::from_iter(files.filter(|file| file.extension().is_some_and(|it| it == "rs")))
}

/// Returns a source file's documentation as Markdown, with the same line numbers.
fn doc_comments(source: &str) -> String {
    let lines = source.lines().map(|line| {
        let line = line.trim_start();
        let text = line.strip_prefix("///").or(line.strip_prefix("//!"));
        text.map_or("", |text| text.strip_prefix(' ').unwrap_or(text))
    });
    Vec::from_iter(lines).join("\n")
}

/// Returns each block that rustdoc would compile, with its line number.
fn rust_blocks(markdown: &str) -> Vec<(usize, String)> {
    let is_rust = |tag: &str| ["", "rust", "no_run", "should_panic", "test_harness"].contains(&tag);
    let (mut blocks, mut open) = (Vec::new(), None);
    for (event, range) in Parser::new(markdown).into_offset_iter() {
        match (event, &mut open) {
            (Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(tags))), _) => {
                let line = markdown[..range.start].matches('\n').count() + 1;
                open = tags.split(',').all(is_rust).then(|| (line, String::new()));
            }
            (Event::Text(text), Some((_, code))) => code.push_str(&text),
            (Event::End(TagEnd::CodeBlock), _) => blocks.extend(open.take()),
            _ => {}
        }
    }
    blocks
}

/// Completes a block as rustdoc does. Its tests become plain functions, since only a test build would check them.
fn as_program(block: &str) -> String {
    let unhidden = block.lines().map(|line| match line.trim_start() {
        "#" | "#[test]" | "#[cfg(test)]" => "",
        code => code.strip_prefix("# ").unwrap_or(line),
    });
    let code = Vec::from_iter(unhidden).join("\n");
    let code = code.replace("#[tokio::test", "#[tokio::main");
    if code.contains("fn main(") {
        code
    } else if code.trim_end().ends_with("(())") {
        format!("fn main() -> Result<(), impl std::fmt::Debug> {{\n{code}\n}}")
    } else {
        format!("fn main() {{\n{code}\n}}")
    }
}

// ---- names in the manual's text ----

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
    words.filter(|word| !word.is_empty())
}

/// Returns the names of the public items in these crates.
fn public_names(tree: &Path, crates: &[&str]) -> BTreeSet<String> {
    const KEYWORDS: [&str; 9] = [
        "async", "const", "enum", "fn", "mod", "static", "struct", "trait", "type",
    ];
    let name = |line: &str| {
        let mut words = words(line.trim_start().strip_prefix("pub ")?).peekable();
        words.next_if(|word| KEYWORDS.contains(word))?;
        Some(words.find(|word| !KEYWORDS.contains(word))?.to_owned())
    };
    // The files `for_*.rs` are hidden: they serve Keyway's other crates.
    let is_hidden = |file: &Path| {
        file.file_name()
            .is_some_and(|it| it.as_encoded_bytes().starts_with(b"for_"))
    };
    let files = sources(tree, crates)
        .into_iter()
        .filter(|file| !is_hidden(file));
    let sources = files.map(|file| read(&file));
    BTreeSet::from_iter(sources.flat_map(|source| Vec::from_iter(source.lines().filter_map(name))))
}

/// Returns the items that the manual names in its text, where no compiler sees them, and that today's crates lack.
fn removed_names(tree: &Path) -> BTreeSet<String> {
    let today = public_names(
        released::workspace(),
        &[USER_CRATES, INTERNAL_CRATES].concat(),
    );
    let removed = &public_names(tree, &USER_CRATES) - &today;
    let mut breaks = BTreeSet::new();
    for page in manual(tree) {
        for event in Parser::new(&read(&page)) {
            if let Event::Code(code) = event {
                let names = words(&code).filter(|word| removed.contains(*word));
                let page = relative(&page, tree);
                breaks.extend(names.map(|name| format!("{page}: no item is named `{name}`")));
            }
        }
    }
    breaks
}

fn relative(file: &Path, tree: &Path) -> String {
    let file = file.strip_prefix(tree).expect("a file of the release");
    file.display().to_string()
}

// ---- the crate ----

struct Module {
    /// The place of its code in the release.
    origin: String,
    /// Its root file, in a folder that has the module's name.
    root: PathBuf,
}

struct Code<'t> {
    tree: &'t Path,
    folder: PathBuf,
    modules: BTreeMap<String, Module>,
    /// The examples' library crates, which other modules import.
    libraries: Vec<String>,
}

impl<'t> Code<'t> {
    fn new(tree: &'t Path) -> Self {
        let folder = command::target_dir().join("released/code");
        if folder.exists() {
            fs::remove_dir_all(&folder).expect("a writable target directory");
        }
        Self {
            tree,
            folder,
            modules: BTreeMap::new(),
            libraries: Vec::new(),
        }
    }

    /// Adds the libraries and programs below `examples/`.
    fn add_examples(&mut self) {
        let metadata = Command::new(env!("CARGO"))
            .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
            .current_dir(self.tree)
            .output();
        let metadata = metadata.expect("cargo is installed").stdout;
        let metadata: Value = serde_json::from_slice(&metadata).expect("JSON");
        let packages = metadata["packages"].as_array().expect("a list").iter();
        let targets = packages.flat_map(|package| package["targets"].as_array().expect("a list"));
        let mut roots = BTreeMap::new();
        for target in targets {
            let root = PathBuf::from(target["src_path"].as_str().expect("a path"));
            // The benchmark imports the project's tests.
            let is_example = root.starts_with(self.tree.join("examples"))
                && !root.ends_with("bench.rs")
                && !relative(&root, self.tree).contains("/tests/");
            if is_example {
                let name = target["name"].as_str().expect("a name").replace('-', "_");
                let is_library = target["kind"][0] == "lib";
                self.libraries.extend(is_library.then(|| name.clone()));
                // A root is listed twice while the tests build it under another name.
                roots.insert(
                    root,
                    if is_library {
                        name
                    } else {
                        format!("program_{name}")
                    },
                );
            }
        }
        for (root, name) in roots {
            let folder = root.parent().expect("a folder");
            let has_modules = root.ends_with("lib.rs") || root.ends_with("main.rs");
            let files = if has_modules {
                files_below(folder)
            } else {
                vec![root.clone()]
            };
            for file in files {
                self.write(&name, &relative(&file, folder), &read(&file));
            }
            let module = Module {
                origin: relative(&root, self.tree),
                root: self.folder.join(&name).join(relative(&root, folder)),
            };
            self.modules.insert(name, module);
        }
    }

    fn add_blocks(&mut self, file: &Path, markdown: &str) {
        for (line, block) in rust_blocks(markdown) {
            let name = format!("block_{}", self.modules.len());
            let module = Module {
                origin: format!("{}:{line}", relative(file, self.tree)),
                root: self.write(&name, "main.rs", &as_program(&block)),
            };
            self.modules.insert(name, module);
        }
    }

    /// Writes a file of a crate that has become a module, and returns its path.
    fn write(&self, module: &str, file: &str, code: &str) -> PathBuf {
        let mut code = code.replace("crate::", &format!("crate::{module}::"));
        for library in self.libraries.iter().filter(|it| *it != module) {
            code = code.replace(&format!("{library}::"), &format!("crate::{library}::"));
        }
        let path = self.folder.join(module).join(file);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a writable folder");
        fs::write(&path, code).expect("a writable file");
        path
    }

    /// Returns all compile errors. Some hide those of other modules, so it compiles again without the programs that have failed.
    fn errors(mut self) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        loop {
            let (errors, before) = (self.compile(), self.modules.len());
            for (name, error) in errors {
                all.insert(error);
                if !self.libraries.contains(&name) {
                    self.modules.remove(&name);
                }
            }
            if self.modules.len() == before {
                return all;
            }
        }
    }

    /// Returns each error with the name of its module.
    fn compile(&self) -> Vec<(String, String)> {
        let modules = self.modules.iter();
        let modules = modules.map(|(name, it)| format!("#[path = {:?}]\nmod {name};\n", it.root));
        let root = self.folder.join("modules.rs");
        fs::write(&root, String::from_iter(modules)).expect("a writable file");
        let output = command::cargo()
            .args(["--features", FEATURES, "--example", "released_code"])
            .arg("--message-format=json")
            .env("KEYWAY_RELEASED_CODE", root)
            .current_dir(released::workspace())
            .output()
            .expect("cargo is installed");
        let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        let messages = lines.map(|line| line.expect("JSON")["message"].take());
        let errors = messages.filter(|it| it["level"] == "error" && it["spans"][0].is_object());
        let errors = Vec::from_iter(errors.map(|error| self.describe(&error)));
        assert!(
            output.status.success() || !errors.is_empty(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        errors
    }

    /// Returns the error's module, and a text with its message and its line of code, of which one has the broken name.
    fn describe(&self, error: &Value) -> (String, String) {
        let spans = error["spans"].as_array().expect("a list");
        let mut span = spans
            .iter()
            .find(|it| it["is_primary"] == true)
            .unwrap_or(&spans[0]);
        while span["expansion"].is_object() {
            span = &span["expansion"]["span"];
        }
        let text = |value: &Value| value.as_str().unwrap_or_default().trim().to_owned();
        let file = released::workspace().join(text(&span["file_name"]));
        let module = self
            .modules
            .iter()
            .find(|(name, _)| file.starts_with(self.folder.join(name)));
        let Some((name, Module { origin, .. })) = module else {
            panic!(
                "an error outside the release's code: {}",
                text(&error["rendered"])
            );
        };
        let (message, code) = (text(&error["message"]), text(&span["text"][0]["text"]));
        (name.clone(), format!("{origin}: {message}, in: {code}"))
    }
}
