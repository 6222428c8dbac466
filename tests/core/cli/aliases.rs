//! The verbs `list`, `add` and `remove`, and their short forms `ls` and `rm`. They work in every
//! command group that has such an operation. For example, `lease add` is an alias of `lease grant`.
//!
//! An alias prints the help of the command that it stands for, so equal help texts show that two
//! names are one command.

use tempfile::TempDir;
use test_support::golden::assert_message;
use test_support::server::free_address;
use test_support::{Cli, Server, assert_contains};

use super::help_text::Help;
use super::helpers::{EXIT_BAD_ARGUMENTS, EXIT_PARSE_ERROR, solder_as_etcdctl};

struct Operation {
    /// What command groups call the operation.
    own_names: &'static [&'static str],
    /// The verbs that a group with this operation must accept.
    common_verbs: &'static [&'static str],
}

const OPERATIONS: [Operation; 3] = [
    Operation { own_names: &["list", "ls"], common_verbs: &["list", "ls"] },
    Operation { own_names: &["add", "new", "create", "grant", "put"], common_verbs: &["add"] },
    Operation {
        own_names: &["remove", "rm", "delete", "del", "revoke", "disarm"],
        common_verbs: &["remove", "rm"],
    },
];

/// Checks that the common verbs lead to the group's own subcommands. Returns the checked aliases.
fn check_aliases(group: &Help) -> Vec<String> {
    // An operation must not exist only as a flag, like `invite --list`. Nested commands are exempt,
    // because `gpio wire` and `gpio rule` are operations and not groups.
    let mut offered = group.subcommands();
    let is_top_level = !group.command.contains(' ');
    if is_top_level {
        offered.extend(group.long_options());
    }

    let mut aliases = Vec::new();
    for operation in OPERATIONS {
        let Some(name) = offered.iter().find(|name| operation.own_names.contains(name)) else {
            continue;
        };
        let original = Help::of(&format!("{} {name}", group.command));
        assert_contains(&original.text, &format!("Usage: solder {} ", group.command));

        for verb in operation.common_verbs {
            let alias = Help::of(&format!("{} {verb}", group.command));
            assert_eq!(alias.text, original.text, "{}", alias.command);
            aliases.push(alias.command);
        }
    }
    aliases
}

#[test]
#[ignore = "slow"]
fn every_group_accepts_the_common_verbs() {
    let mut checked = Vec::new();
    for group in Help::of_all_commands() {
        checked.extend(check_aliases(&group));
    }

    // Make sure that parsing the help has not missed the known groups.
    let groups = ["member", "user", "role", "access", "invite", "service", "lease"];
    let mut expected = ["alarm ls", "alarm rm", "queue ls", "queue add"].map(String::from).to_vec();
    if cfg!(feature = "gpio") {
        expected.extend(["gpio automations ls", "gpio automations rm"].map(String::from));
    }
    for group in groups {
        expected.extend([format!("{group} ls"), format!("{group} add"), format!("{group} rm")]);
    }
    for alias in expected {
        assert!(checked.contains(&alias), "{alias} is not in {checked:?}");
    }
}

#[test]
fn top_level_commands_have_no_aliases() {
    // `ls` is a separate command, which lists keys.
    assert_message("ls", Help::of("ls").text.lines().next().unwrap());

    for command in ["add -h", "list -h"] {
        assert_message(command, &Cli::new().fails_with(EXIT_PARSE_ERROR, command));
    }
}

#[test]
fn etcdctl_mode_has_no_aliases() {
    let dir = TempDir::new().unwrap();
    let etcdctl = solder_as_etcdctl(dir.path());

    for command in ["lease add -h", "user rm -h", "backup -h"] {
        let output = etcdctl.run(command);

        assert!(!output.is_success(), "{output:?}");
        assert_message(command, output.stderr.lines().next().unwrap());
    }
}

#[test]
fn a_wrong_verb_gets_a_tip() {
    let cli = Cli::new().endpoint(free_address());

    assert_contains(&cli.fails_with(EXIT_PARSE_ERROR, "rm foo"), "'solder del'");
    assert_contains(&cli.fails_with(EXIT_PARSE_ERROR, "list"), "'solder ls'");
    assert_contains(&cli.fails_with(EXIT_PARSE_ERROR, "set a 1"), "'solder put'");
    if cfg!(feature = "gpio") {
        assert_contains(&cli.fails_with(EXIT_PARSE_ERROR, "device add"), "<NAME>");
    }
}

/// Returns the ID in an invite URL of the form `https://HOST/join/ID#SECRET`.
fn invitation_id(url: &str) -> String {
    let (without_secret, _) = url.split_once('#').unwrap();
    let (_, id) = without_secret.rsplit_once('/').unwrap();
    id.to_owned()
}

#[test]
#[ignore = "slow"]
fn invitations_are_managed_with_verbs_or_flags() {
    let server = Server::new().started();
    let cli = server.cli();
    let limited = invitation_id(&cli.ok("invite add --uses 2 --ttl 1h"));
    let unlimited = invitation_id(&cli.ok("invite"));

    for command in ["invite list", "invite ls", "invite --list"] {
        // A row has the ID, the role of new boards, the uses so far with their limit, and the
        // remaining time, which is 24 hours by default.
        let list = cli.ok(command);
        assert_contains(&list, &format!("{limited}, auto, 0 of 2, "));
        assert_contains(&list, &format!("{unlimited}, auto, 0, 24 h"));
    }

    // A limit before the verb is an error, so that it cannot be ignored silently.
    cli.fails_with(EXIT_BAD_ARGUMENTS, "invite --uses 1 add");

    cli.ok(["invite", "rm", &limited]);
    cli.ok(["invite", "--revoke", &unlimited]);
    // A client option may come before the verb.
    assert_eq!(cli.ok("invite --command-timeout 30s list"), "");
}
