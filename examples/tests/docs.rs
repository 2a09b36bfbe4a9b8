//! Checks the Markdown of the repository: links lead somewhere, the index is complete, and the book's code is compiled.

use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

/// The beginnings of absolute links to the repository's own files.
const OWN_FILES: [&str; 2] = [
    concat!(env!("CARGO_PKG_REPOSITORY"), "/blob/main/"),
    concat!(env!("CARGO_PKG_REPOSITORY"), "/raw/main/"),
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Returns the files with this extension, without those that are hidden, built, or behind a symbolic link.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let (path, kind) = (entry.path(), entry.file_type().unwrap());
        let is_built = path.ends_with("target") || path.join("CACHEDIR.TAG").exists();
        if is_built || entry.file_name().to_string_lossy().starts_with('.') {
            continue;
        }
        if kind.is_dir() {
            found.extend(files(&path, extension));
        } else if kind.is_file() && path.extension().is_some_and(|own| own == extension) {
            found.push(path);
        }
    }
    found
}

/// Returns the names of the book's files, such as `start.md`.
fn book() -> Vec<String> {
    let entries = fs::read_dir(root().join("docs")).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.ends_with(".md")).collect()
}

#[derive(Default)]
struct Page {
    links: Vec<String>,
    anchors: Vec<String>,
    /// The blocks that rustdoc takes for Rust, each with the words after its fence.
    rust: Vec<(String, String)>,
}

impl Page {
    fn read(path: impl AsRef<Path>) -> Self {
        let markdown = fs::read_to_string(root().join(path)).unwrap();
        let mut page = Self::default();
        let (mut text, mut fence) = (String::new(), String::new());
        for event in Parser::new_ext(&markdown, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::End(TagEnd::Heading(_)) => page.anchors.push(anchor(&text)),
                Event::Start(Tag::CodeBlock(kind)) => {
                    text.clear();
                    fence = match kind {
                        CodeBlockKind::Fenced(words) => words.into_string(),
                        CodeBlockKind::Indented => String::new(),
                    };
                }
                Event::End(TagEnd::CodeBlock) if fence.is_empty() || fence.starts_with("rust") => {
                    page.rust.push((fence.clone(), text.clone()));
                }
                Event::Text(more) | Event::Code(more) => text.push_str(&more),
                _ => {}
            }
        }
        page
    }
}

/// Returns the anchor that GitHub and rustdoc give a heading.
fn anchor(heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|char| char.is_alphanumeric() || "-_".contains(char));
    anchor
}

/// Returns true if a link's file and heading exist. Links to other sites are not followed.
fn resolves(from: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let path = match OWN_FILES.iter().find_map(|own| file.strip_prefix(own)) {
        Some(own) => root().join(own),
        None if file.contains(':') => return true,
        None if file.is_empty() => from.to_owned(),
        None => from.with_file_name(file),
    };
    path.exists() && (anchor.is_empty() || Page::read(path).anchors.iter().any(|own| own == anchor))
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let mut broken = Vec::new();
    for path in files(root(), "md") {
        let mut links = Page::read(&path).links;
        links.retain(|link| !resolves(&path, link));
        broken.extend(
            links
                .iter()
                .map(|link| format!("{}: {link}", path.display())),
        );
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_readme_of_the_crate_has_no_relative_link() {
    let mut links = Page::read("engine/README.md").links;
    links.retain(|link| !link.starts_with("https://"));
    assert!(
        links.is_empty(),
        "broken on crates.io and docs.rs: {links:?}"
    );
}

#[test]
fn the_index_lists_every_page() {
    let listed = Page::read("docs/README.md").links;
    let mut pages = book();
    pages.retain(|page| page != "README.md" && !listed.contains(page));
    assert!(pages.is_empty(), "add to docs/README.md: {pages:?}");
}

#[test]
fn the_code_of_the_book_is_compiled_as_it_is_shown() {
    let sources = files(root(), "rs").into_iter().map(fs::read_to_string);
    let sources: String = sources.map(Result::unwrap).collect();
    let included: Vec<_> = sources
        .lines()
        .filter(|line| line.contains("doc = include_str!"))
        .collect();
    let mut faults = Vec::new();
    for page in book().iter().map(|name| format!("docs/{name}")) {
        for (fence, code) in Page::read(&page).rust {
            if fence.contains("ignore") || !included.iter().any(|line| line.contains(&page)) {
                faults.push(format!("{page}: not compiled; see examples/src/book.rs"));
            }
            if code.lines().any(|line| line.trim_start().starts_with("# ")) {
                faults.push(format!("{page}: a hidden line, which GitHub shows"));
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
