//! Generates a rustdoc module for each page in `docs/`.
//!
//! The pages link to each other by file name, so those links are rewritten to module paths. Other files have no URL in
//! rustdoc, so a link to one becomes plain text with the file's path.

use std::path::Path;
use std::{env, fs, io};

use pulldown_cmark::{Event, Options, Parser, Tag};

/// The directory of the manual's pages: a symbolic link in the repository, and a copy in the published package.
const PAGES: &str = "docs";
const INDEX: &str = "README.md";

/// Writes `book.rs`, which `lib.rs` includes.
pub(crate) fn write() -> io::Result<()> {
    println!("cargo::rerun-if-changed={PAGES}");
    let mut modules = Vec::new();
    for entry in fs::read_dir(PAGES)? {
        let file = entry?.file_name().to_string_lossy().into_owned();
        if let Some(name) = module_of(&file).filter(|_| file != INDEX) {
            modules.push(module(&file, &name, "")?);
        }
    }
    modules.sort();
    let out = env::var("OUT_DIR").map_err(io::Error::other)?;
    let book = module(INDEX, "book", &modules.concat())?;
    // A link's text can equal its page's name, as in `[tenants](tenants.md)`.
    let book = format!("#[allow(rustdoc::redundant_explicit_links)]\n{book}");
    fs::write(Path::new(&out).join("book.rs"), book)
}

/// Returns the name of a page's module, or `None` for any other file.
fn module_of(file: &str) -> Option<String> {
    let name = file.strip_suffix(".md")?;
    (!name.contains('/')).then(|| name.to_lowercase().replace('-', "_"))
}

fn module(file: &str, name: &str, body: &str) -> io::Result<String> {
    let page = fs::read_to_string(Path::new(PAGES).join(file))?;
    let (mut text, mut copied) = (String::new(), 0);
    for (event, range) in Parser::new_ext(&page, Options::ENABLE_TABLES).into_offset_iter() {
        let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event else {
            continue;
        };
        let source = page[range.clone()].trim_start_matches('!');
        let label = source.strip_prefix('[');
        let label = label.and_then(|rest| rest.strip_suffix(&format!("]({dest_url})")));
        if let Some(label) = label.filter(|_| range.start >= copied) {
            text += &page[copied..range.start];
            text += &rewrite_link(label, &dest_url);
            copied = range.end;
        }
    }
    text += &page[copied..];
    Ok(format!("#[doc = {text:?}]\npub mod {name} {{\n{body}}}\n"))
}

/// Rewrites one Markdown link for rustdoc.
fn rewrite_link(label: &str, link: &str) -> String {
    let (file, anchor) = link.split_at(link.find('#').unwrap_or(link.len()));
    if file.is_empty() || file.contains(':') {
        format!("[{label}]({link})")
    } else if file == INDEX {
        format!("[{label}](crate::book{anchor})")
    } else if let Some(module) = module_of(file) {
        format!("[{label}](crate::book::{module}{anchor})")
    } else {
        let path = match file.strip_prefix("../") {
            Some(outside) => outside.to_owned(),
            None => format!("{PAGES}/{file}"),
        };
        if label.trim_matches('`') == path {
            format!("`{path}`")
        } else {
            format!("{label} (`{path}`)")
        }
    }
}
