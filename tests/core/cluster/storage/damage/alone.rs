//! A single board has no peer to copy from. It must keep its files, and give advice that works.

use serde_json::json;
use test_support::{Server, Service, assert_contains, require, wait};

use super::card::Card;
use super::fixture::{
    DAMAGED, NOTE, NOTE_KEY, SETTINGS_PREFIX, check_in_service, check_store, conditions,
    flush_settings, put_settings, read_local, settings,
};

/// Returns the arguments of the command in backticks that begins with `solder NAME`.
#[track_caller]
fn advised_command<'a>(advice: &'a str, name: &str) -> &'a str {
    let spans = advice.split('`').map(|span| span.trim_start_matches("sudo "));
    let mut commands = spans.filter_map(|span| span.strip_prefix("solder "));
    let command = commands.find(|command| command.starts_with(name));
    command.unwrap_or_else(|| panic!("`solder {name}` is not in: {advice}"))
}

fn wait_for_advice(board: &Service) -> String {
    let condition = wait::until_ok(wait::TIMEOUT, || {
        conditions(board.address(), &[DAMAGED]).unwrap_or_default().pop().ok_or("no damage")
    });
    condition["fix"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn the_advice_for_a_damaged_database_loses_only_the_damaged_key() {
    let board = Service::start();
    let card = Card(board.path("data"));
    let cli = board.cli().current_dir(board.dir());
    cli.ok("access new laptop");
    put_settings(board.address());
    flush_settings(board.address(), &card);
    cli.ok("put alarm only-in-the-wal");

    card.flip_in_database(NOTE);
    assert!(check_store(board.address()).is_err());
    wait_for_advice(&board);
    let damaged = card.image();

    board.systemctl("restart");
    let advice = wait_for_advice(&board);
    for text in [cli.fails("put alarm off"), cli.run("status").stdout] {
        assert_contains(&text, "database is damaged");
        assert!(!text.contains("another") && !text.contains("invite"), "{text}");
    }
    cli.fails("backup backup.db");
    let recover = advised_command(&advice, "recover");
    let starts = board.start_count();
    assert_contains(&cli.fails(recover), NOTE_KEY);
    assert_contains(&cli.run([recover, "--dry-run"]).stderr, NOTE_KEY);
    assert!(card.image() == damaged, "the files have changed");
    assert_eq!(board.start_count(), starts);

    cli.ok([recover, "--yes"]);
    wait::until_ok(wait::TIMEOUT, || check_in_service(board.address()));
    let mut keys = read_local(board.address(), SETTINGS_PREFIX).unwrap();
    keys.entry(NOTE_KEY.to_owned()).or_insert_with(|| NOTE.to_owned());
    assert_eq!(keys, settings());
    assert_eq!(cli.ok("get alarm --print-value-only"), "only-in-the-wal\n");
    cli.ok("put alarm off");
    assert_contains(&cli.ok("access list"), "laptop");
}

#[test]
#[ignore = "slow"]
fn the_advice_for_a_damaged_wal_keeps_the_earlier_writes() {
    require::solder();
    let mut server = Server::new().started();
    let card = Card(server.data_dir());
    put_settings(server.address());
    server.cli().ok("put alarm only-in-the-wal");
    server.cli().ok("put later 1");
    server.kill();
    card.destroy_in_wal("only-in-the-wal");
    let damaged = card.image();

    server.spawn();
    let condition = server.wait_for_condition(DAMAGED);
    let advice = condition["fix"].as_str().unwrap();
    let recover = advised_command(advice, "recover");
    assert_contains(&server.cli().fails(recover), "Stop the server");
    assert!(server.terminate().success());
    assert!(card.image() == damaged, "the files have changed");

    let cli = server.cli().current_dir(server.dir());
    cli.ok(format!("{recover} --yes --save salvaged.snap"));
    let export = cli.json(["export", SETTINGS_PREFIX, "--backup", "salvaged.snap"]);
    assert_eq!(export["keys"], json!(settings()));

    cli.ok(format!("{recover} --yes"));
    server.start();
    server.cli().ok("put alarm off");
    assert_eq!(read_local(server.address(), SETTINGS_PREFIX).unwrap(), settings());
}
