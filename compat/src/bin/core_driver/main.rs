//! Drives `keyway_core::Core` through every method of its `released` module, and prints the commands that it gets.
//!
//! `0.1.6.txt` is this program's output with that release. The test requires the same of every later one.

mod driver;
mod scripts;

fn main() {
    print!("{}", scripts::run_all());
}

#[test]
fn output_is_that_of_0_1_6() {
    let (actual, expected) = (scripts::run_all(), include_str!("0.1.6.txt"));
    for (line, (actual, expected)) in (1..).zip(actual.lines().zip(expected.lines())) {
        assert_eq!(actual, expected, "line {line}");
    }
    assert_eq!(actual.len(), expected.len());
}
