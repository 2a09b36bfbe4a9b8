//! With the feature `book`, generates a rustdoc module for each page in `docs/`.

#[cfg(feature = "book")]
#[path = "build/book.rs"]
mod book;

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    #[cfg(feature = "book")]
    book::write()?;
    Ok(())
}
