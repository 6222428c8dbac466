//! The output formats of the list commands.

use std::os::unix::fs::symlink;

use serde_json::{Value, json};
use test_support::program;
use test_support::server::Server;
use test_support::wait::{TIMEOUT, until_ok};

use super::board::Board;
use super::verbs::command_tree;

/// A list command, the JSON pointer of its items, and a command that adds an item.
const LISTS: [(&str, &str, &str); 9] = [
    ("ls fruit", "", "put fruit/apple 1"),
    ("lease list", "/leases", "lease add 10min"),
    ("queue list", "", "queue add photos cat.jpg"),
    ("queue list mail", "", "queue add mail hello"),
    ("service list", "", "service add web --port 8080 --check off"),
    ("service list db", "", "service add db --port 5432 --check off"),
    ("user list", "/users", "user add alice:secret"),
    ("role list", "/roles", "role add kitchen"),
    ("invite list", "/invites", "invite add"),
];

/// The list commands that have tests of their own.
const OTHER_LISTS: [&str; 6] = [
    "access list",
    "alarm list",
    "member list",
    "gpio list",
    "gpio wires list",
    "gpio automations list",
];

fn run(board: &Board, line: &str) -> String {
    board.ok(&Vec::from_iter(line.split(' ')))
}

/// Checks that a list succeeds in every format, and returns the number of items in the JSON and of
/// rows in the table.
fn count(board: &Board, list: &str, pointer: &str) -> (usize, usize) {
    run(board, list);
    let json: Value = serde_json::from_str(&run(board, &format!("{list} -w json"))).expect(list);
    let items = match json.pointer(pointer) {
        Some(Value::Array(items)) => items.len(),
        Some(Value::Object(items)) => items.len(),
        // Like etcdctl, Solder omits an empty list.
        _ => 0,
    };
    let table = run(board, &format!("{list} -w table"));
    assert!(table.starts_with('┌') && table.contains("┘\n"), "{list}: {table}");
    (items, table.lines().filter(|line| line.starts_with('│')).count() - 1)
}

#[track_caller]
fn wait_for_count(board: &Board, list: &str, pointer: &str, expected: (usize, usize)) {
    until_ok(TIMEOUT, || match count(board, list, pointer) {
        counts if counts == expected => Ok(()),
        counts => Err(format!("{list}: {counts:?}")),
    });
}

#[test]
fn every_list_command_is_tested_here() {
    for (path, _) in command_tree().iter().filter(|(path, _)| path.ends_with(" list")) {
        assert!(
            LISTS.iter().any(|(list, ..)| list == path) || OTHER_LISTS.contains(&&**path),
            "{path}"
        );
    }
}

#[test]
fn lists_print_tables_and_json() {
    let board = Board(Server::new().args(["--no-mdns"]).started());
    for (list, pointer, add) in LISTS {
        assert_eq!(count(&board, list, pointer), (0, 0), "{list}");
        run(&board, add);
        wait_for_count(&board, list, pointer, (1, 1));
    }
    assert_eq!(run(&board, "ls fruit -w json"), "[\"fruit/apple\"]\n");
    assert_eq!(count(&board, "member list", "/members"), (1, 1));
    assert_eq!(count(&board, "access list", "/accesses"), (0, 0));
    run(&board, "access add laptop");
    assert_eq!(count(&board, "access list", "/accesses"), (1, 1));

    assert_eq!(count(&board, "alarm list", "/alarms"), (0, 0));
    let alarm = json!({ "action": "ACTIVATE", "memberID": "7", "alarm": "NOSPACE" });
    board.0.client().call("/v3/maintenance/alarm", &alarm).expect("an alarm");
    assert_eq!(count(&board, "alarm list", "/alarms"), (1, 1));
    run(&board, "alarm remove");
    assert_eq!(count(&board, "alarm list", "/alarms"), (0, 0));
}

#[test]
fn etcdctl_mode_has_only_the_tables_of_etcdctl() {
    let board = Board::new();
    let etcdctl = board.0.dir().join("etcdctl");
    symlink(env!("CARGO_BIN_EXE_solder"), &etcdctl).expect("a link");
    for group in ["lease", "alarm", "user", "role"] {
        let mut command = program::command(&etcdctl);
        command.args([group, "list", "-w", "table", "--endpoints", &board.0.address().to_string()]);
        assert_eq!(command.output().expect("it runs").status.code(), Some(4), "{group}");
    }
}

#[test]
fn an_empty_service_list_gives_a_hint_on_standard_error() {
    let (status, output, errors) = Board::new().run(&["service", "list"]);
    assert_eq!((status, output.lines().count()), (0, 1), "{output}");
    assert!(errors.contains("solder service add"), "{errors}");
}

#[test]
fn other_empty_lists_give_a_hint_and_have_clear_headings() {
    let board = Board::new();
    for group in ["invite", "access", "queue"] {
        let (status, _, errors) = board.run(&[group, "list"]);
        assert!(status == 0 && errors.contains(&format!("run `solder {group}")), "{errors}");
        assert_eq!(board.run(&[group, "list", "-w", "json"]).2, "");
    }
    assert!(run(&board, "invite list -w table").contains("BOARDS JOINED │ VALID FOR"));
    assert!(run(&board, "access list -w table").contains("VALID FOR"));
    assert!(board.refused(&["invite", "rm", "x"]).contains("`solder invite list`"));
}

#[cfg(feature = "gpio")]
mod devices {
    use super::*;
    use crate::cli::pty::OnTerminal;

    /// A board with simulated lines, and with the devices `hall/button` and `hall/lamp`.
    fn hall() -> Board {
        let config = tempfile::Builder::new().suffix(".toml").tempfile().expect("a file");
        let devices = "[devices.lamp]\nline = 'GPIO17'\ndirection = 'output'\n[devices.button]\nline = 'GPIO27'\n";
        std::fs::write(&config, devices).expect("a writable file");
        let config = format!("--config-file={}", config.path().display());
        let board =
            Board(Server::new().args(["--name=hall", "--gpio=simulated", &config]).started());
        until_ok(TIMEOUT, || match run(&board, "device ls") {
            list if ["hall/button ", "hall/lamp ", "hall/GPIO5 "]
                .iter()
                .all(|name| list.contains(name)) =>
            {
                Ok(())
            }
            list => Err(list),
        });
        board
    }

    #[test]
    fn a_board_without_devices_has_an_empty_list() {
        let board = Board::new();
        assert_eq!(count(&board, "gpio list", "/devices"), (0, 0));
        assert!(board.run(&["gpio", "list"]).2.contains("--gpio simulated"));
    }

    #[test]
    fn free_lines_follow_the_devices_and_are_only_counted_on_a_terminal() {
        let board = hall();
        let piped = run(&board, "gpio list");
        let first = piped.lines().skip(1).take(2).filter_map(|line| line.split(' ').next());
        assert_eq!(Vec::from_iter(first), ["hall/button", "hall/lamp"]);
        assert_eq!(count(&board, "gpio list", "/devices"), (2, piped.lines().count() - 1));

        let shown = OnTerminal::start(board.command(&["gpio", "list"])).finish();
        assert!(shown.contains("hall/lamp") && !shown.contains("hall/GPIO"), "{shown}");
        let free = piped.matches("hall/GPIO").count();
        assert!(
            shown.ends_with(&format!("Free lines: {free}. Add --all to list them\n")),
            "{shown}"
        );
        let all = OnTerminal::start(board.command(&["gpio", "list", "--all"])).finish();
        assert_eq!(all.matches("hall/GPIO").count(), free, "{all}");
    }

    #[test]
    fn automations_are_listed_added_and_removed() {
        let board = hall();
        let expect = |wires, all| {
            wait_for_count(&board, "gpio wires list", "", (wires, wires));
            wait_for_count(&board, "gpio automations list", "", (all, all));
        };
        expect(0, 0);
        run(&board, "device wires add hall/button hall/lamp --toggle");
        run(&board, "device automations add schedule hall/lamp --from 18:00 --to 23:00");
        expect(1, 2);
        for (list, items) in
            [("wires", 1), ("wires hall", 1), ("wires shed", 0), ("automations ls shed", 0)]
        {
            assert_eq!(count(&board, &format!("gpio {list}"), ""), (items, items), "{list}");
        }
        run(&board, "device wires rm hall/button hall/lamp");
        run(&board, "device automations remove schedule hall/lamp");
        expect(0, 0);
        run(&board, "device automations add wire hall/button hall/lamp");
        expect(1, 1);
    }

    #[test]
    fn only_a_malformed_device_name_is_a_usage_error() {
        let board = Board::new();
        assert_eq!(board.run(&["gpio", "get", "lamp"]).0, 128);
        assert_eq!(board.run(&["gpio", "wires", "remove", "button", "hall/lamp"]).0, 128);
        assert_eq!(board.run(&["gpio", "get", "shed/lamp"]).0, 1);
    }

    #[test]
    fn the_device_list_is_written_for_people() {
        let board = hall();
        run(&board, "gpio set hall/GPIO5 on");
        let list = run(&board, "gpio list");
        assert!(list.find("hall/lamp ") < list.find("hall/GPIO5 "), "{list}");
        assert!(list.contains(" startup\n") && !list.contains("start of its board"), "{list}");
        assert!(run(&board, "gpio list -w json").contains("the start of its board"));
        let (status, _, errors) = board.run(&["gpio", "list", "n9"]);
        assert!(status == 0 && errors.ends_with("Choose one of: hall\n"), "{errors}");
        assert_eq!(run(&board, "gpio automations list"), "INPUT  OUTPUT  RULE  STATUS\n");
    }
}

/// The first of the boards `n1`, `n2` and `n10` in each row of a list.
fn boards_in(list: &str) -> Vec<&str> {
    let is_board = |word: &&str| ["n1", "n2", "n10"].contains(word);
    list.lines().filter_map(|row| row.split([' ', ',', '/']).find(is_board)).collect()
}

#[test]
fn services_are_listed_in_the_natural_order_of_their_boards() {
    let board = Board::new();
    for name in ["n1", "n10", "n2"] {
        run(&board, &format!("put services/web/{name} 192.0.2.7:80"));
    }

    assert_eq!(boards_in(&run(&board, "service list")), ["n1", "n2", "n10"]);
}

#[cfg(feature = "gpio")]
#[test]
fn devices_and_lines_are_listed_in_the_natural_order_of_their_boards() {
    let board = Board(super::access::start_kitchen());
    let mut list =
        serde_json::from_str::<Value>(&run(&board, "get devices/kitchen --print-value-only"))
            .expect("JSON");
    list["lines"] = json!([list["lines"][0]]);
    list["devices"] = json!({ "lamp": { "line": "GPIO17" } });
    for name in ["n1", "n10", "n2"] {
        board.ok(&["put", &format!("devices/{name}"), &list.to_string()]);
    }

    let expected = ["n1", "n2", "n10"].repeat(2);
    until_ok(TIMEOUT, || {
        let text = run(&board, "gpio list --all");
        if boards_in(&text) == expected { Ok(()) } else { Err(text) }
    });
}
