//! The layout of `solder --help`, and of the help of each command.

use test_support::Cli;

use super::help_text::Help;

/// The number of flags that all client commands share, such as `--endpoints`.
const CLIENT_OPTION_COUNT: usize = 14;

#[test]
fn the_main_help_starts_with_the_commands_for_new_users() {
    let help = Cli::new().ok("--help");

    let (introduction, _) = help.split_once("Usage:").unwrap();
    let examples = introduction.lines().filter_map(|line| line.strip_prefix("  solder "));
    let commands: Vec<&str> = examples.filter_map(|example| example.split(' ').next()).collect();

    assert_eq!(commands, ["demo", "serve", "status"], "{help}");
}

#[test]
fn the_main_help_lists_every_command_under_a_heading() {
    let help = Cli::new().ok("--help");

    // A command without a heading would be an indented line directly after an empty line.
    let (commands, _) = help.split_once("\nOptions:").unwrap();
    assert!(!commands.contains("\n\n  "), "{commands}");
}

#[test]
fn the_main_help_groups_its_flags() {
    let help = Help::of("");

    assert_eq!(help.section("Client options").len(), CLIENT_OPTION_COUNT);
    // These are `--help` and `--version`.
    assert_eq!(help.section("Options").len(), 2);
}

#[test]
#[ignore = "slow"]
fn the_client_options_have_their_own_heading() {
    let mut client_commands = 0;

    for help in Help::of_all_commands() {
        let other_entries = help.entries(|heading| heading != "Client options");
        assert!(!other_entries.iter().any(|entry| entry.starts_with("--endpoints")), "{help:?}");

        let client_options = help.section("Client options");
        if !client_options.is_empty() {
            assert_eq!(client_options.len(), CLIENT_OPTION_COUNT, "{help:?}");
            client_commands += 1;
        }
    }

    assert!(client_commands > 50, "only {client_commands} client commands were found");
}

#[test]
#[ignore = "slow"]
fn every_command_has_an_example() {
    for help in Help::of_all_commands() {
        let invocation = format!("solder {}", help.command);
        let examples = help.section("Examples");

        assert!(examples.iter().any(|example| example.contains(&invocation)), "{help:?}");
    }
}

#[test]
fn the_service_help_lists_remove_under_its_full_name() {
    assert!(Help::of("service").subcommands().contains(&"remove"));
}
