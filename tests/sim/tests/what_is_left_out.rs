//! Prints what a plain `cargo test` leaves out. This is the last target that `cargo test` runs, and has no tests. It
//! prints nothing under `./check`, which sets `KEYWAY_CHECK`, or if a test filter was given.

fn main() {
    let has_filter = std::env::args()
        .skip(1)
        .any(|argument| argument != "--nocapture");
    if has_filter || std::env::var_os("KEYWAY_CHECK").is_some() {
        return;
    }
    println!(
        "
`cargo test` needs no more than Rust, a C compiler and make. Unless you named them, it leaves out:
  the `keyway` command           needs Perl, to build OpenSSL         cargo test -p keyway-cli
  the engine over Kafka brokers  needs Docker, or a JDK with Maven    cargo test -p keyway-tests
  long incidents, interleavings, mutants, lints, earlier releases     ./check release, which runs everything
"
    );
}
