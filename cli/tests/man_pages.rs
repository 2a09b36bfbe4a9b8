//! Help, shell completions and man pages.

use std::process::Command;

use crate::common::{keyway, output, temp_file};

#[test]
fn bash_completes_an_option() {
    let script = temp_file(output("completions bash").stdout);
    let complete = "source \"$0\"; COMP_WORDS=(keyway run --http-a); COMP_CWORD=2; _keyway keyway --http-a run; echo $COMPREPLY";
    let completed = Command::new("bash")
        .args(["-c", complete])
        .arg(script.path())
        .output();
    assert_eq!(completed.unwrap().stdout, b"--http-admin\n");
    for shell in ["zsh", "fish"] {
        let script = output(&format!("completions {shell}")).stdout;
        assert!(String::from_utf8(script).unwrap().contains("http-admin"));
    }
}

#[test]
fn each_subcommand_has_a_man_page() {
    let folder = tempfile::tempdir().unwrap();
    let pages = folder.path().join("man1");
    assert!(keyway("man --to").arg(&pages).status().unwrap().success());
    let page = |name| std::fs::read_to_string(pages.join(name)).unwrap();
    assert_eq!(page("keyway.1").as_bytes(), output("man").stdout);
    assert!(page("keyway-run.1").contains("SIGTERM"));
    assert!(page("keyway-config-check.1").contains(r"\-\-connect"));
}

#[test]
fn help_of_run_is_grouped_and_narrow() {
    let help = |arguments| String::from_utf8(output(arguments).stdout).unwrap();
    for text in [help("run -h"), help("run --help"), help("-h")] {
        assert!(
            text.lines().all(|line| line.chars().count() <= 100),
            "{text}"
        );
    }
    let short = help("run -h");
    // An option that `options/help.rs` does not list ends up here.
    let (_, ungrouped) = short.split_once("Options:\n").unwrap();
    assert_eq!(
        ungrouped.split("\n\n").next().unwrap().lines().count(),
        2,
        "{short}"
    );
    assert!(short.contains("\nFailures:\n") && short.contains("\nExamples:\n"));
    let top = help("-h");
    let commands = top
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|name| !name.is_empty());
    assert_eq!(
        Vec::from_iter(commands.take(4)),
        ["run", "group", "dead-letters", "top"]
    );
}
