//! The layout of `solder --help`.

use std::process::Command;

fn help() -> String {
    let output =
        Command::new(env!("CARGO_BIN_EXE_solder")).arg("--help").output().expect("solder runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[test]
fn help_starts_with_how_to_begin() {
    let help = help();
    let (start, _) = help.split_once("Usage:").expect("a usage line");
    let commands =
        start.lines().filter_map(|line| line.strip_prefix("  solder ")?.split(' ').next());
    assert_eq!(commands.collect::<Vec<_>>(), ["demo", "serve", "status"], "{help}");
}

#[test]
fn every_command_is_under_a_heading() {
    let help = help();
    let (commands, _) = help.split_once("\nOptions:").expect("options");
    assert!(!commands.contains("\n\n  "), "{commands}");
}
