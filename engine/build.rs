//! With the feature `book`, makes a module of each page in `docs/` for rustdoc. Declares the flag that leaves out the test kit.

#[cfg(feature = "book")]
#[path = "build/book.rs"]
mod book;

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(keyway_no_test_kit)");
    #[cfg(feature = "book")]
    book::write()?;
    Ok(())
}
