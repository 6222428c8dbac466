//! `solder watch KEY -- COMMAND` runs a command for each change, and describes the change in
//! environment variables. With `--now`, it first runs the command for the keys that already exist.
//!
//! The watch also prints each event, so the scripts here begin their own lines with `>`. A new
//! store is at revision 1, so `--rev=2` starts at the first put.

use std::fs;

use test_support::cli::Output;
use test_support::golden::assert_message;
use test_support::{Server, repo_path, wait};

use super::{spawn_watch_with_script, wait_for_script_lines};
use crate::cli::helpers::{solder_path, txn_input, wait_for_stderr};
use crate::cli::inspect::current_revision;

#[test]
fn sets_the_variables_of_etcdctl() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("put a 1");
    cli.ok("put b 2");

    let script = r#"echo ">$ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE""#;
    let watch = cli.spawn(["watch", "", "--prefix", "--rev=2", "--", "sh", "-c", script]);

    // etcdctl includes the quotes in each variable.
    wait_for_script_lines(&watch, &[r#">"PUT" "a" "1""#, r#">"PUT" "b" "2""#]);
}

#[test]
fn once_exits_after_the_first_command() {
    let server = Server::new().started();
    server.cli().ok("put a 1");

    // `--splay` delays the command by a random time. `--once` must still wait for the command.
    let stdout = server.cli().ok("watch a --rev 2 --once --splay 10ms -- echo ran");

    assert_eq!(stdout, "PUT\na\n1\nran\n");
}

#[test]
fn a_failed_command_ends_a_plain_watch() {
    let server = Server::new().started();
    server.cli().ok("put a 1");

    let output = server.cli().run("watch a --rev 2 -- false");

    assert_eq!(output.code, Some(1), "{output:?}");
    assert_message("error", &output.stderr);
}

#[test]
#[ignore = "slow"]
fn now_and_retry_repeat_a_failed_command_with_the_newest_value_of_each_key() {
    // While the file `broken` exists, the script fails with the value as its exit status. After
    // that, it appends the value to a file that is named after the key.
    let script = "
        [ ! -e broken ] || exit $SOLDER_WATCH_VALUE
        echo $SOLDER_WATCH_VALUE >>$SOLDER_WATCH_KEY";

    // `--now` implies `--retry`, and no key exists yet, so both watches behave the same.
    for flags in ["--now", "--retry --rev=1"] {
        let server = Server::new().started();
        let cli = server.cli().current_dir(server.dir());
        fs::write(server.path("broken"), "").unwrap();
        let watch = spawn_watch_with_script(&cli, &format!("--prefix k {flags}"), script);

        for (key, value) in [("k1", "1"), ("k2", "2"), ("k1", "3")] {
            cli.ok(["put", key, value]);
            wait_for_stderr(&watch, &format!("(exit status {value}). Retrying \"{key}\""));
        }
        fs::remove_file(server.path("broken")).unwrap();

        let read = |name| fs::read_to_string(server.path(name)).unwrap_or_default();
        wait::until("only the newest values are written", || {
            read("k1") == "3\n" && read("k2") == "2\n"
        });
    }
}

#[test]
fn now_reports_each_existing_key_once() {
    let server = Server::new().started();
    // `--now` reads 8 keys per page, so these 21 keys need three pages.
    let keys: Vec<String> = (10..=30).map(|number| format!("lamps/{number}")).collect();
    let puts: String = keys.iter().map(|key| format!("put {key} on\n")).collect();
    server.cli().stdin(txn_input(&format!("{puts}put other on"))).ok("txn");

    // At the last key, the script changes the first key. That change must be the very next event.
    let script = format!(
        r#"echo ">$SOLDER_WATCH_KEY"
        [ $SOLDER_WATCH_KEY != lamps/30 ] || {} put lamps/10 off"#,
        solder_path()
    );
    let watch = spawn_watch_with_script(&server.cli(), "lamps/ --prefix --now", &script);

    let existing: Vec<String> = keys.iter().map(|key| format!(">{key}")).collect();
    let mut expected: Vec<&str> = existing.iter().map(String::as_str).collect();
    expected.push(">lamps/10");
    wait_for_script_lines(&watch, &expected);
}

/// `watch --now` and `mirror` read keys in pages. The next page starts after the last key, so its
/// start must still be valid if that key has the maximum length of 1024 bytes.
#[test]
#[ignore = "slow"]
fn a_key_of_the_maximum_length_can_end_a_page() {
    let server = Server::new().started();
    let mut client = server.client();
    // Each key has 4 + 1020 bytes. The first page of both commands has 8 of these 20 keys.
    for number in 10..30 {
        let key = format!("k/{number}{}", "x".repeat(1020));
        client.put(key.as_bytes(), b"").unwrap();
    }

    let watch =
        spawn_watch_with_script(&server.cli(), "--now --prefix k/", "echo $SOLDER_WATCH_KEY >&2");
    wait_for_stderr(&watch, "k/29");

    let mirror = Server::new().started();
    mirror.cli().ok(format!("mirror http://{} --once", server.address()));
    assert_eq!(mirror.cli().ok("ls k/").lines().count(), 20);
}

/// Stores `value` in the key `k`, and runs a command for that change. The command prints the value
/// between `>` and `<`, followed by the key.
fn run_command_for_value(server: &Server, value: &[u8]) -> Output {
    server.cli().stdin(value).ok("put k");
    let revision = current_revision(&server.cli());

    let script = r#"printf '>%s< %s\n' "${SOLDER_WATCH_VALUE-unset}" "$ETCD_WATCH_KEY""#;
    let output =
        spawn_watch_with_script(&server.cli(), &format!("k --rev {revision} --once"), script)
            .wait();
    assert!(output.is_success(), "{output:?}");
    output
}

#[test]
fn the_command_gets_the_exact_value() {
    let server = Server::new().started();
    let value = "\"on\" \\ it's\n\n2";

    let output = run_command_for_value(&server, value.as_bytes());

    assert!(output.stdout.ends_with(&format!(">{value}< \"k\"\n")), "{output:?}");
    assert_eq!(output.stderr, "");
}

#[test]
#[ignore = "slow"]
fn the_command_runs_without_a_value_that_a_variable_cannot_hold() {
    let server = Server::new().started();

    for (label, value) in [("NUL", b"a\0b".to_vec()), ("too long", vec![b'x'; 600_000])] {
        let output = run_command_for_value(&server, &value);

        assert!(output.stdout.ends_with(">unset< \"k\"\n"), "{label}");
        assert_message(label, &output.stderr);
    }
}

/// The inner watch inherits variables such as `ETCD_WATCH_KEY`, and must not use them as its key.
#[test]
fn a_nested_watch_uses_its_own_key() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("put outer 1");
    cli.ok("put inner 2");

    let inner_watch = format!("{} watch inner --rev 1 --once", solder_path());
    let stdout = cli.ok(["watch", "outer", "--rev=2", "--once", "--", "sh", "-c", &inner_watch]);

    assert!(stdout.ends_with("PUT\ninner\n2\n"), "{stdout}");
}

/// Runs the `ExecStart` line of `systemd/lamp.service`, with an ordinary file in place of the LED.
#[test]
fn the_example_unit_switches_an_led() {
    let server = Server::new().started();
    let cli = server.cli();
    let led = server.path("led");
    let wait_for_led = |brightness: &str| {
        wait::until(brightness, || fs::read_to_string(&led).unwrap_or_default() == brightness);
    };

    let unit = fs::read_to_string(repo_path("systemd/lamp.service")).unwrap();
    let args = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/solder "));
    // In a systemd unit, `$$` stands for `$`.
    let args = args
        .unwrap()
        .replace("$$", "$")
        .replace("/sys/class/leds/ACT/brightness", led.to_str().unwrap());

    cli.ok("put lamp on");
    let _watch = cli.spawn(args);
    wait_for_led("1\n");

    cli.ok("put lamp off");
    wait_for_led("0\n");

    cli.ok("put lamp on");
    wait_for_led("1\n");
}
