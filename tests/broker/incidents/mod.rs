//! Plays each incident, and checks that the status, the metrics, `keyway top` and the page in a real browser agree on
//! its verdict and cause.

mod groups;
mod members;

use std::process::Command;

use keyway_tests::browser::Browser;
use keyway_tests::{command, listeners};
use serde_json::Value;

/// What the tools must say.
struct Expected<'a> {
    level: &'a str,
    cause: &'a str,
    /// Parts of the headline or the explanation.
    words: &'a [&'a str],
}

/// Checks a verdict, and that the server at `url` shows it in `keyway top` and on its page. Returns the browser, at
/// the width of a phone.
#[track_caller]
fn assert_tools_agree(name: &str, url: &str, verdict: &Value, expected: &Expected<'_>) -> Browser {
    assert_eq!(
        [&verdict["level"], &verdict["cause"]],
        [expected.level, expected.cause],
        "{verdict}"
    );
    let headline = verdict["headline"].as_str().expect("a headline");
    let top = top(url);
    assert!(
        top.contains(headline.trim_end_matches(" on this member")),
        "{top}"
    );

    let browser = Browser::start();
    browser.open(url);
    browser.until_shown(&format!("#verdict.{}", expected.level), headline);
    for words in expected.words {
        browser.until_shown("#verdict", words);
    }
    browser.screenshot(&format!("{name}-wide"));
    browser.assert_fits_a_phone();
    browser.screenshot(&format!("{name}-phone"));
    browser
}

/// Returns one screen of `keyway top`.
fn top(url: &str) -> String {
    let output = listeners::output(Command::new(command::keyway()).args(["top", "--once", url]));
    String::from_utf8(output.expect("the command starts").stdout).expect("text")
}
