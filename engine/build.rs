//! With the feature `book`, makes a module of each page in `docs/` for rustdoc. Without it, does nothing.

#[cfg(feature = "book")]
#[path = "build/book.rs"]
mod book;

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    #[cfg(feature = "book")]
    book::write()?;
    Ok(())
}
