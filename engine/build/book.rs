//! The pages of `docs/` as modules.
//!
//! The pages link to files, as GitHub needs it. In rustdoc, a link to a page has to name that page's module, and a link to any
//! other file has to lead to the repository.

use std::path::Path;
use std::{env, fs, io};

use pulldown_cmark::{Event, Options, Parser, Tag};

/// A symbolic link in the repository, and a copy in the package.
const PAGES: &str = "docs";
const INDEX: &str = "README.md";
const REPOSITORY: &str = env!("CARGO_PKG_REPOSITORY");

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
    fs::write(Path::new(&out).join("book.rs"), book)
}

/// Returns the name of a page's module, or `None` for any other file.
fn module_of(file: &str) -> Option<String> {
    let name = file.strip_suffix(".md")?;
    (!name.contains('/')).then(|| name.replace('-', "_"))
}

fn module(file: &str, name: &str, body: &str) -> io::Result<String> {
    let page = fs::read_to_string(Path::new(PAGES).join(file))?;
    let mut text = page.clone();
    for event in Parser::new_ext(&page, Options::ENABLE_TABLES) {
        let (link, view) = match event {
            Event::Start(Tag::Link { dest_url, .. }) => (dest_url, "blob"),
            Event::Start(Tag::Image { dest_url, .. }) => (dest_url, "raw"),
            _ => continue,
        };
        text = text.replace(
            &format!("]({link})"),
            &format!("]({})", target(&link, view)),
        );
    }
    Ok(format!("#[doc = {text:?}]\npub mod {name} {{\n{body}}}\n"))
}

/// Returns where a page's link leads in rustdoc. `view` is GitHub's word for showing a file or sending its bytes.
fn target(link: &str, view: &str) -> String {
    let (file, anchor) = link.split_at(link.find('#').unwrap_or(link.len()));
    if file.is_empty() || file.contains(':') {
        link.to_owned()
    } else if file == INDEX {
        format!("crate::book{anchor}")
    } else if let Some(module) = module_of(file) {
        format!("crate::book::{module}{anchor}")
    } else if let Some(outside) = link.strip_prefix("../") {
        format!("{REPOSITORY}/{view}/main/{outside}")
    } else {
        format!("{REPOSITORY}/{view}/main/{PAGES}/{link}")
    }
}
