//! The list commands, such as `solder lease list`. Each must work in the plain, JSON and table
//! formats, and must explain an empty list.

#[cfg(feature = "gpio")]
mod devices;

use serde_json::{Value, json};
use test_support::golden::assert_message;
use test_support::{Cli, Server, assert_contains, wait};

use super::help_text::Help;
use super::helpers::solder_as_etcdctl;

/// A list command, and the location of the items in its JSON result.
#[derive(Clone, Copy)]
struct List {
    command: &'static str,
    json_pointer: &'static str,
}

impl List {
    /// A command whose whole JSON result is the items.
    const fn new(command: &'static str) -> List {
        List { command, json_pointer: "" }
    }

    const fn with_items_at(self, json_pointer: &'static str) -> List {
        List { json_pointer, ..self }
    }
}

/// The lists that start empty, each with a command that adds one item.
const SIMPLE_LISTS: [(List, &str); 10] = [
    (List::new("ls fruit"), "put fruit/apple 1"),
    (List::new("lease list").with_items_at("/leases"), "lease add 10min"),
    (List::new("queue list"), "queue add photos cat.jpg"),
    (List::new("queue list mail"), "queue add mail hello"),
    (List::new("service list"), "service add web --port 8080 --check off"),
    (List::new("service list db"), "service add db --port 5432 --check off"),
    (List::new("user list").with_items_at("/users"), "user add alice:secret"),
    (List::new("role list").with_items_at("/roles"), "role add kitchen"),
    (List::new("invite list").with_items_at("/invites"), "invite add"),
    (List::new("access list").with_items_at("/accesses"), "access add laptop"),
];

/// The list commands that have their own tests in this module.
const OTHER_LISTS: [&str; 4] = ["alarm list", "member list", "gpio list", "gpio automations list"];

#[derive(Debug, PartialEq)]
struct ListSize {
    json_items: usize,
    table_rows: usize,
}

impl ListSize {
    /// The size of a list that has `count` items in both formats.
    fn of(count: usize) -> ListSize {
        ListSize { json_items: count, table_rows: count }
    }
}

/// Runs a list command in each format, and counts its items.
#[track_caller]
fn list_size(cli: &Cli, list: List) -> ListSize {
    let List { command, json_pointer } = list;
    cli.ok(command);

    let json: Value = serde_json::from_str(&cli.ok(format!("{command} -w json"))).unwrap();
    let json_items = match json.pointer(json_pointer) {
        Some(Value::Array(items)) => items.len(),
        Some(Value::Object(items)) => items.len(),
        // Like etcdctl, Solder omits an empty list.
        _ => 0,
    };

    let table = cli.ok(format!("{command} -w table"));
    assert!(table.starts_with('┌') && table.contains("┘\n"), "{command}: {table}");
    let rows_with_heading = table.lines().filter(|line| line.starts_with('│')).count();

    ListSize { json_items, table_rows: rows_with_heading - 1 }
}

/// Waits until a list has `count` items in each format. Some items are published asynchronously.
#[track_caller]
fn wait_for_list_size(cli: &Cli, list: List, count: usize) {
    wait::until_ok(wait::TIMEOUT, || {
        let size = list_size(cli, list);
        if size == ListSize::of(count) {
            Ok(())
        } else {
            Err(format!("{}: {size:?}", list.command))
        }
    });
}

/// Returns which of the boards `n1`, `n2` and `n10` each row of a list belongs to.
fn board_of_each_row(list: &str) -> Vec<&str> {
    let is_board = |word: &&str| ["n1", "n2", "n10"].contains(word);
    list.lines().filter_map(|row| row.split([' ', ',', '/']).find(is_board)).collect()
}

#[test]
#[ignore = "slow"]
fn every_list_command_has_a_test() {
    let mut tested = SIMPLE_LISTS.map(|(list, _)| list.command).to_vec();
    tested.extend(OTHER_LISTS);

    for help in Help::of_all_commands() {
        if help.command.ends_with(" list") {
            assert!(tested.contains(&help.command.as_str()), "`{}` has no test", help.command);
        }
    }
}

#[test]
#[ignore = "slow"]
fn lists_show_an_added_item_in_every_format() {
    let server = Server::new().args("--no-mdns").started();
    let cli = server.cli();

    for (list, add_item) in SIMPLE_LISTS {
        assert_eq!(list_size(&cli, list), ListSize::of(0), "{}", list.command);
        cli.ok(add_item);
        wait_for_list_size(&cli, list, 1);
    }

    assert_eq!(cli.ok("ls fruit -w json"), "[\"fruit/apple\"]\n");
    assert_eq!(
        list_size(&cli, List::new("member list").with_items_at("/members")),
        ListSize::of(1)
    );
}

#[test]
#[ignore = "slow"]
fn alarm_list_shows_an_alarm_until_it_is_removed() {
    let server = Server::new().started();
    let cli = server.cli();
    let alarms = List::new("alarm list").with_items_at("/alarms");
    assert_eq!(list_size(&cli, alarms), ListSize::of(0));

    let alarm = json!({ "action": "ACTIVATE", "memberID": "7", "alarm": "NOSPACE" });
    server.client().call("/v3/maintenance/alarm", &alarm).unwrap();
    assert_eq!(list_size(&cli, alarms), ListSize::of(1));

    cli.ok("alarm remove");
    assert_eq!(list_size(&cli, alarms), ListSize::of(0));
}

#[test]
fn etcdctl_mode_rejects_the_tables_that_etcdctl_lacks() {
    const EXIT_UNSUPPORTED_FEATURE: i32 = 4;
    let server = Server::new().started();
    let etcdctl = solder_as_etcdctl(server.dir());

    for group in ["lease", "alarm", "user", "role"] {
        let command = format!("{group} list -w table --endpoints {}", server.address());
        etcdctl.fails_with(EXIT_UNSUPPORTED_FEATURE, command);
    }
}

#[test]
fn an_empty_service_list_prints_its_heading_and_a_hint() {
    let server = Server::new().started();

    let output = server.cli().run("service list");

    assert!(output.is_success(), "{output:?}");
    assert_eq!(output.stdout.lines().count(), 1, "{output:?}");
    assert_contains(&output.stderr, "solder service add");
}

#[test]
fn other_empty_lists_print_a_hint_except_in_json() {
    let server = Server::new().started();

    for group in ["invite", "access", "queue"] {
        let output = server.cli().run([group, "list"]);
        assert!(output.is_success(), "{output:?}");
        assert_message(group, &output.stderr);

        assert_eq!(server.cli().run([group, "list", "-w", "json"]).stderr, "");
    }
}

#[test]
fn invitation_and_token_tables_have_clear_headings() {
    let server = Server::new().started();

    for command in ["invite list -w table", "access list -w table"] {
        assert_message(command, &server.cli().ok(command));
    }
}

#[test]
fn removing_an_unknown_invitation_points_to_the_list() {
    let server = Server::new().started();

    assert_contains(&server.cli().fails("invite rm x"), "`solder invite list`");
}

#[test]
fn services_are_listed_in_the_natural_order_of_their_boards() {
    let server = Server::new().started();
    for board in ["n1", "n10", "n2"] {
        server.cli().ok(format!("put services/web/{board} 192.0.2.7:80"));
    }

    let list = server.cli().ok("service list");

    assert_eq!(board_of_each_row(&list), ["n1", "n2", "n10"]);
}
