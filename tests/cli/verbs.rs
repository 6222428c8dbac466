//! The verbs `list`, `add` and `remove`, which work in every command group, and the other
//! alternative names.

use std::os::unix::fs::symlink;

use test_support::program;

use super::board::Board;

/// Words that name an operation, and the verbs that a group with such an operation must accept.
const OPERATIONS: [(&[&str], &[&str]); 3] = [
    (&["list", "ls"], &["list", "ls"]),
    (&["add", "new", "create", "grant", "put"], &["add"]),
    (&["remove", "rm", "delete", "del", "revoke", "disarm"], &["remove", "rm"]),
];

/// The output of `solder PATH -h`.
fn help(path: &str) -> String {
    let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
    let output = command.args(path.split_whitespace()).arg("-h").output().expect("solder runs");
    assert!(output.status.success(), "solder {path}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// The entries below the headings that `is_wanted` accepts.
fn entries(help: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<&str> {
    let mut is_in_section = false;
    let is_entry = |line: &&str| {
        if line.starts_with(char::is_alphabetic) {
            is_in_section = line.strip_suffix(':').is_some_and(&is_wanted);
        }
        is_in_section && line.starts_with("  ") && !line.starts_with("        ")
    };
    help.lines().filter(is_entry).map(str::trim).collect()
}

fn subcommands<'a>(path: &str, help: &'a str) -> Vec<&'a str> {
    let is_group = |heading: &str| match path {
        "" => !["Get started", "Options", "Client options"].contains(&heading),
        _ => heading == "Commands",
    };
    let names = entries(help, is_group).into_iter().filter_map(|entry| entry.split(' ').next());
    names.filter(|name| *name != "help").collect()
}

/// The path and the help of every command, such as `member add`.
pub(super) fn command_tree() -> Vec<(String, String)> {
    let (mut tree, mut pending) = (Vec::new(), vec![String::new()]);
    while let Some(path) = pending.pop() {
        let help = help(&path);
        pending.extend(
            subcommands(&path, &help).iter().map(|name| format!("{path} {name}").trim().to_owned()),
        );
        tree.push((path, help));
    }
    tree.split_off(1)
}

#[test]
fn every_group_accepts_the_common_verbs() {
    let mut checked = Vec::new();
    for (path, text) in command_tree() {
        let mut names = subcommands(&path, &text);
        // An operation must not exist only as a flag. `gpio wire` and `gpio schedule` are
        // operations, not groups.
        let flags = entries(&text, |heading| heading == "Options");
        let flags = flags.iter().filter_map(|flag| flag.strip_prefix("--")?.split(' ').next());
        names.extend(flags.filter(|_| !path.contains(' ')));
        for (words, verbs) in OPERATIONS {
            let Some(name) = names.iter().find(|name| words.contains(name)) else { continue };
            for verb in verbs {
                let alias = format!("{path} {verb}");
                assert!(help(&alias).contains(&format!("Usage: solder {path} ")), "{alias}");
                assert_eq!(help(&alias), help(&format!("{path} {name}")), "{alias}");
                checked.push(alias);
            }
        }
    }
    let mut groups = vec!["member", "user", "role", "access", "invite", "service", "lease"];
    groups.extend(["gpio wires", "gpio automations"].iter().filter(|_| cfg!(feature = "gpio")));
    let all =
        groups.iter().flat_map(|group| ["ls", "add", "rm"].map(|verb| format!("{group} {verb}")));
    for expected in all.chain(["alarm ls", "alarm rm", "queue ls", "queue add"].map(str::to_owned))
    {
        assert!(checked.contains(&expected), "{expected} is not in {checked:?}");
    }
}

#[test]
fn the_connection_flags_have_their_own_heading() {
    let mut client_commands = 0;
    for (path, help) in command_tree() {
        let flags = entries(&help, |heading| heading == "Client options");
        let elsewhere = entries(&help, |heading| heading != "Client options");
        assert!(!elsewhere.iter().any(|entry| entry.starts_with("--endpoints")), "{path}: {help}");
        assert!(flags.is_empty() || flags.len() == 13, "{path}: {help}");
        client_commands += usize::from(!flags.is_empty());
    }
    assert!(client_commands > 50, "{client_commands}");
}

#[test]
fn top_level_commands_and_etcdctl_get_no_aliases() {
    assert!(help("ls").starts_with("List keys as a tree"));
    let dir = tempfile::tempdir().expect("a directory");
    let (solder, etcdctl) = (env!("CARGO_BIN_EXE_solder"), dir.path().join("etcdctl"));
    symlink(solder, &etcdctl).expect("a link");
    for (program, path) in [
        (solder.as_ref(), "add"),
        (solder.as_ref(), "list"),
        (etcdctl.as_path(), "lease add"),
        (etcdctl.as_path(), "user rm"),
        (etcdctl.as_path(), "backup"),
    ] {
        let output =
            program::command(program).args(path.split(' ')).arg("-h").output().expect("it runs");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("unrecognized subcommand"),
            "{output:?}"
        );
    }
}

#[test]
fn invitations_are_managed_with_verbs_or_flags() {
    let board = Board::new();
    let flags = ["--uses", "2", "--ttl", "1h"];
    let id_of = |url: String| {
        url.split('#').next().and_then(|url| url.rsplit('/').next()).map(str::to_owned)
    };
    let first = id_of(board.ok(&[&["invite", "add"][..], &flags].concat())).expect("a URL");
    let second = id_of(board.ok(&["invite"])).expect("a URL");
    for list in ["list", "ls", "--list"] {
        let list = board.ok(&["invite", list]);
        assert!(list.contains(&format!("{first}, auto, 0 of 2, ")), "{list}");
        assert!(list.contains(&format!("{second}, auto, 0, 24 h")), "{list}");
    }
    assert_eq!(
        board.run(&["invite", "--uses", "1", "add"]).0,
        128,
        "the limit must not be ignored"
    );
    board.ok(&["invite", "rm", &first]);
    board.ok(&["invite", "--revoke", &second]);
    assert_eq!(board.ok(&["invite", "--command-timeout", "30s", "list"]), "");
}

#[test]
fn backup_saves_a_snapshot() {
    let board = Board::new();
    board.ok(&["put", "k", "v"]);
    let file = board.0.dir().join("backup.db").display().to_string();
    assert_eq!(
        board.run(&["backup", &file]),
        (0, format!("Snapshot saved at {file}\n"), String::new())
    );
    assert!(board.ok(&["snapshot", "status", &file, "-w", "json"]).contains("\"revision\":2,"));
    assert_eq!(board.run(&["backup"]).0, 2);
}

#[test]
fn backup_skips_an_unreachable_endpoint_and_names_the_given_file() {
    let board = Board::new();
    let endpoints =
        format!("--endpoints={},{}", test_support::server::free_address(), board.0.address());
    let file = board.0.dir().join("backup.db").display().to_string();
    board.ok(&["backup", &file, &endpoints]);
    assert_eq!(board.run(&["snapshot", "save", &file, &endpoints]).0, 128);
    let (status, _, errors) = board.run(&["backup", &format!("{file}.missing/x.db")]);
    assert!(status == 5 && errors.contains("/x.db ("), "{errors}");
}

#[test]
fn every_help_has_an_example_and_the_main_help_groups_its_flags() {
    for (path, help) in command_tree() {
        let examples = entries(&help, |heading| heading == "Examples");
        assert!(
            examples.iter().any(|line| line.contains(&format!("solder {path}"))),
            "{path}: {help}"
        );
    }
    assert_eq!(entries(&help(""), |heading| heading == "Client options").len(), 13);
    assert_eq!(entries(&help(""), |heading| heading == "Options").len(), 2);
    assert!(help("service").contains("\n  remove "));
}

#[test]
fn a_mistaken_verb_gets_a_tip() {
    let mut cases = vec![("rm foo", "'solder del'"), ("list", "'solder ls'")];
    cases.extend(cfg!(feature = "gpio").then_some(("device add foo", "--line")));
    for (line, tip) in cases {
        let output = program::command(env!("CARGO_BIN_EXE_solder"))
            .args(line.split(' '))
            .output()
            .expect("it runs");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && errors.contains(tip), "{line}: {errors}");
    }
}
