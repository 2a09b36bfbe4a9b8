//! Checks the repository's Markdown: links resolve, every page is listed, and the manual's code is compiled.

use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Returns the files with this extension, skipping hidden files, build output and symbolic links.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let (path, kind) = (entry.path(), entry.file_type().unwrap());
        let is_build_output = path.ends_with("target") || path.join("CACHEDIR.TAG").exists();
        if is_build_output || entry.file_name().to_string_lossy().starts_with('.') {
            continue;
        }
        if kind.is_dir() {
            found.extend(files(&path, extension));
        } else if kind.is_file() && path.extension().is_some_and(|actual| actual == extension) {
            found.push(path);
        }
    }
    found
}

/// Returns the file names of the manual's pages, such as `start.md`.
fn manual_pages() -> Vec<String> {
    let entries = fs::read_dir(root().join("docs")).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.ends_with(".md")).collect()
}

#[derive(Default)]
struct Page {
    links: Vec<String>,
    anchors: Vec<String>,
    /// The code blocks that rustdoc treats as Rust, each with its fence's info string.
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
    let path = match file {
        _ if file.contains(':') => return true,
        "" => from.to_owned(),
        _ => from.with_file_name(file),
    };
    path.exists()
        && (anchor.is_empty() || Page::read(path).anchors.iter().any(|known| known == anchor))
}

#[test]
fn links_resolve() {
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
fn crate_readme_links_stay_in_the_package() {
    let mut links = Page::read("engine/README.md").links;
    links.retain(|link| !link.starts_with("docs/"));
    assert!(links.is_empty(), "only docs/ is packaged: {links:?}");
}

#[test]
fn summary_lists_every_page() {
    let listed = Page::read("docs/SUMMARY.md").links;
    let mut pages = manual_pages();
    pages.retain(|page| !listed.contains(page));
    assert!(pages.is_empty(), "add to docs/SUMMARY.md: {pages:?}");
}

#[test]
fn manual_code_is_compiled_as_shown() {
    let sources = files(root(), "rs").into_iter().map(fs::read_to_string);
    let sources: String = sources.map(Result::unwrap).collect();
    let included: Vec<_> = sources
        .lines()
        .filter(|line| line.contains("doc = include_str!"))
        .collect();
    let mut problems = Vec::new();
    for page in manual_pages().iter().map(|name| format!("docs/{name}")) {
        for (fence, code) in Page::read(&page).rust {
            if fence.contains("ignore") || !included.iter().any(|line| line.contains(&page)) {
                problems.push(format!("{page}: not compiled; see examples/src/book.rs"));
            }
            if code.lines().any(|line| line.trim_start().starts_with("# ")) {
                problems.push(format!(
                    "{page}: has a hidden rustdoc line, which GitHub would show"
                ));
            }
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn manual_shows_the_tested_causal_services() {
    let tested = include_str!("../../engine/tests/behaviour/causal_readme/services.rs")
        .replace("pub(crate) ", "");
    let code = &tested[tested.find("use keyway").unwrap()..];
    assert!(include_str!("../../README.md").contains(code));
    assert!(include_str!("../../docs/causal.md").contains(code));
}
