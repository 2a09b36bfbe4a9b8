//! Declares the flag that leaves out the test kit; see `docs/building.md`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(keyway_no_test_kit)");
}
