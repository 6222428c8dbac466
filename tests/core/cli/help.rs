//! The layout of `solder --help` and of the help of each command, and the tips for wrong commands.

use tempfile::TempDir;
use test_support::http::{Connection, Request};
use test_support::{Cli, Server, assert_contains};

use super::help_text::Help;
use super::helpers::{EXIT_ERROR, EXIT_PARSE_ERROR, solder_as_etcdctl};

/// The number of flags that all client commands share, such as `--endpoints`.
const CLIENT_OPTION_COUNT: usize = 14;

const SCREEN_LINES: usize = 40;
const SCREEN_COLUMNS: usize = 80;

fn width(text: &str) -> usize {
    text.lines().map(|line| line.chars().count()).max().unwrap()
}

#[track_caller]
fn assert_fits_on_a_screen(text: &str) {
    assert!(text.lines().count() <= SCREEN_LINES, "too many lines:\n{text}");
    assert!(width(text) <= SCREEN_COLUMNS, "too wide:\n{text}");
}

#[test]
fn the_main_help_fits_on_a_screen_and_leads_to_the_rest() {
    let help = Help::of("");

    assert_fits_on_a_screen(&help.text);
    assert_eq!(help.text, Cli::new().ok("--help"));
    assert_eq!(help.section("Get started").len(), 3);
    assert_contains(&help.text, "'solder help --all'");
    assert_contains(&help.text, "'solder help options'");
}

#[test]
fn the_full_list_has_every_command() {
    let listed = Help::all_command_names();

    let mut missing = solder_cli::checks::leaf_commands(&crate::program::SOLDER);
    missing.retain(|command| !listed.contains(command));
    missing.sort();

    // These are parts of a unit and of the package's script, and have no help.
    assert_eq!(missing, ["purge-warning", "singleton", "upgrade-lock"]);
}

#[test]
#[cfg(feature = "gpio")]
fn removed_forms_of_rules_name_their_replacement() {
    for args in [
        "schedule hall/lamp --from 18:00 --to 23:00",
        "combine hall/lamp all",
        "wires add hall/button hall/lamp",
        "automations add schedule hall/lamp --from 18:00 --to 23:00",
        "automations add wire hall/button hall/lamp",
        "wire hall/temp hall/lamp --below 20 --until 21",
        "wire hall/temp hall/lamp --above=-5 --until=-6",
        "wire hall/temp hall/lamp --min-off 5m",
        "wire hall/motion hall/lamp --hold 2m",
    ] {
        let error = Cli::new().fails_with(EXIT_PARSE_ERROR, format!("gpio {args}"));
        assert_contains(&error, "'solder gpio rule");
    }
}

#[test]
fn the_client_options_are_described_once() {
    let text = Cli::new().ok("help options");
    let options = Help { command: String::new(), text };
    assert_eq!(options.section("Client options").len(), CLIENT_OPTION_COUNT);

    let client_help = Cli::new().ok("member add --help");
    assert!(!client_help.contains("--cacert"), "{client_help}");
    assert_contains(&client_help, "'solder help options'");

    let local_help = Cli::new().ok("wal dump --help");
    assert!(!local_help.contains("help options"), "{local_help}");
}

#[test]
fn only_the_long_help_has_every_flag() {
    let summary = Cli::new().ok("serve -h");
    assert_fits_on_a_screen(&summary);
    assert_contains(&summary, "'solder serve --help'");

    assert_contains(&Cli::new().ok("serve --help"), "--wal-segment-bytes");
}

#[test]
fn every_way_to_ask_leads_to_the_same_help() {
    let expected = Cli::new().ok("lease grant --help");

    for line in ["help lease grant", "lease help add", "--user lock -w json lease add 5 --help"] {
        assert_eq!(Cli::new().ok(line), expected, "{line}");
    }
}

#[test]
#[ignore = "slow"]
fn every_command_has_a_summary_with_an_example_on_one_screen() {
    for help in Help::of_all_commands() {
        assert_fits_on_a_screen(&help.text);

        let invocation = format!("solder {}", help.command);
        let examples = help.section("Examples");
        assert!(examples.iter().any(|example| example.contains(&invocation)), "{help:?}");

        let details = Cli::new().ok(format!("{} --help", help.command));
        assert!(width(&details) <= SCREEN_COLUMNS, "too wide:\n{details}");
    }
}

#[test]
fn help_has_the_width_in_columns() {
    let width_with = |columns| width(&Cli::new().env("COLUMNS", columns).ok("put --help"));

    assert!(width_with("50") <= 50);
    assert!((SCREEN_COLUMNS + 1..=120).contains(&width_with("120")));
    assert_eq!(width_with("wide"), width_with("80"));
}

#[test]
fn the_help_of_etcdctl_names_only_its_own_commands() {
    let dir = TempDir::new().unwrap();
    let etcdctl = solder_as_etcdctl(dir.path());

    let help = etcdctl.ok("--help");
    assert_fits_on_a_screen(&help);
    assert_contains(&help, "  move-leader ");
    assert!(!help.contains("  serve "), "{help}");

    assert_contains(&etcdctl.ok("get -h"), "Usage: etcdctl get");
    assert_contains(&etcdctl.ok("help options"), "ETCDCTL_ENDPOINTS");
}

#[test]
fn the_service_help_lists_remove_under_its_full_name() {
    assert!(Help::of("service").subcommands().contains(&"remove"));
}

#[test]
fn a_common_mistake_gets_a_tip_instead_of_a_similar_name() {
    let mut cases = vec![
        ("mk a 1", "--if-absent"),
        ("mkdir a", "no directories"),
        ("--endpoints a:1 rmdir a", "'solder del DIR/ --prefix'"),
        ("exec-watch a -- true", "'solder watch KEY -- COMMAND'"),
        ("get a --recursive", "use --prefix"),
        ("watch --forever a", "--once"),
        ("serve --profile=pi-zero", "use --board"),
    ];
    if cfg!(feature = "gpio") {
        cases.push(("device pause hall/lamp", "rule OUTPUT NAME --pause"));
    }

    for (line, tip) in cases {
        let stderr = Cli::new().fails_with(EXIT_PARSE_ERROR, line);
        assert_contains(&stderr, tip);
        assert!(!stderr.contains("similar"), "{stderr}");
    }

    let dir = TempDir::new().unwrap();
    let stderr = solder_as_etcdctl(dir.path()).fails_with(EXIT_ERROR, "cluster-health");
    assert_contains(&stderr, "'etcdctl endpoint health --cluster'");
}

#[test]
fn the_v2_api_points_to_the_v3_api() {
    let server = Server::new().started();

    let mut connection = Connection::open(server.address()).unwrap();
    let response = connection.call(&Request::get("/v2/keys/greeting")).unwrap();

    assert_eq!(response.status, 404);
    assert_contains(response.text(), "/v3/kv/range");
}

#[test]
fn every_command_has_an_example_and_its_everyday_flags() {
    solder_cli::checks::assert_help_is_complete(&crate::program::SOLDER);
}

#[test]
#[ignore = "slow"]
fn every_example_parses_alike_with_both_trees() {
    solder_cli::checks::assert_examples_parse_alike(&crate::program::SOLDER);
}
