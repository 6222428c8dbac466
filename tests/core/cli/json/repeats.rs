//! Runs every setup command twice. The first run must report a change. The second run must succeed,
//! report no change, and leave the store, the files and the server's process alone.
//!
//! `recovery/join_again.rs` covers `solder join`.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use serde_json::Value;
use test_support::server::free_address;
use test_support::{Cli, Service, wait};

use crate::cli::recovery::start_board_with_config;

#[cfg(feature = "gpio")]
const DEVICE_COMMANDS: &[&str] = &[
    "gpio add lamp --line GPIO17 --output",
    "gpio add button --line GPIO27 --input",
    "gpio add button --line GPIO22 --input --replace",
    "gpio edit button --debounce 20ms",
    "gpio edit button --unset debounce",
    "gpio wire button lamp --toggle",
    "gpio wire button lamp --pause",
    "gpio wire button lamp --remove",
    "gpio wire button lamp",
    "gpio rule lamp evening --while 18:00-23:00",
    "gpio rule lamp evening --remove",
    "gpio automations remove button lamp",
    "gpio automations remove combine lamp",
    "gpio rule lamp pressed --while 'button on'",
    "gpio rule lamp pressed --remove",
    "gpio limit lamp --while 'button off' --while '06:00 to 22:00'",
    "gpio limit lamp --remove --while 'button off'",
    "gpio limit lamp --remove",
    "gpio rename lamp light",
    "gpio rename light Light",
    "gpio remove light",
];

const COMMANDS: &[&str] = &[
    "put label Lamp --if-needed",
    "import keys.toml",
    "render template boot/rendered --once",
    "service add web --port 80 --check off",
    "service add web --port 81 --check off",
    "service drain web",
    "service drain web --reason upgrade",
    "service undrain web",
    "service drain --board kitchen",
    "service undrain --board kitchen",
    "service remove web",
    "cluster set --max-learners 7 --election-timeout 3000",
    "member add shed --learner --peer-urls $PEER --if-needed",
    "member update $MEMBER --peer-urls $MOVED",
    "member remove $MEMBER --if-needed",
    "invite --card boot --name shed",
    "invite remove $ID",
    "role add reader --if-needed",
    "role grant-permission reader read k",
    "user add ann:secret --if-needed",
    "user grant-role ann reader",
    "user revoke-role ann reader --if-needed",
    "role revoke-permission reader k --if-needed",
    "role delete reader --if-needed",
    "user add root:secret --if-needed",
    "user grant-role root root",
    "auth enable",
    "user passwd ann --interactive=false --if-needed",
    "auth disable",
    "user delete ann --if-needed",
];

/// What a repeated command must not change.
#[derive(Debug, PartialEq)]
struct BoardState {
    /// Has the revisions of the keys and of the users.
    auth_status: Value,
    start_count: usize,
    modified: BTreeMap<PathBuf, SystemTime>,
}

impl BoardState {
    fn read(board: &Service, cli: &Cli) -> BoardState {
        let mut paths = vec![board.path("solder.toml"), board.path("data/services.toml")];
        for dir in ["conf.d", "boot"] {
            let entries = fs::read_dir(board.path(dir)).into_iter().flatten();
            paths.extend(entries.map(|entry| entry.unwrap().path()));
        }

        let modified = paths.into_iter().filter_map(|path| {
            let time = fs::metadata(&path).ok()?.modified().unwrap();
            Some((path, time))
        });
        BoardState {
            auth_status: cli.json("auth status"),
            start_count: board.start_count(),
            modified: modified.collect(),
        }
    }
}

/// Returns the result of the first run.
#[track_caller]
fn assert_changes_once(board: &Service, command: &str) -> Value {
    let cli = board.cli().current_dir(board.dir()).env("SOLDER_USER", "root:secret").stdin("new\n");
    let first = cli.json(command);
    assert_eq!(first["changed"], true, "{command}");

    // The board may still publish effects of the first run. A command that writes never passes.
    wait::until(&format!("`{command}` changes nothing"), || {
        let before = BoardState::read(board, &cli);
        assert_eq!(cli.json(command)["changed"], false, "{command}");
        BoardState::read(board, &cli) == before
    });
    first
}

#[test]
#[ignore = "slow"]
fn a_repeated_setup_command_changes_nothing() {
    let board = start_board_with_config("kitchen", "");
    fs::create_dir(board.path("boot")).unwrap();
    board.write("boot/config.txt", "");
    board.write("keys.toml", "format = 1\nprefix = ''\n[keys]\nimported = 'v'\n[end]\n");
    board.write("template", "{{ get('label') }}\n");

    let mut variables = BTreeMap::new();
    for name in ["$PEER", "$MOVED"] {
        variables.insert(name, format!("http://{}", free_address()));
    }

    for command in COMMANDS {
        let words = command.split(' ').map(|word| variables.get(word).map_or(word, String::as_str));
        let result = assert_changes_once(&board, &Vec::from_iter(words).join(" "));

        if let Some(id) = result["member"]["ID"].as_u64() {
            variables.insert("$MEMBER", format!("{id:016x}"));
        }
        if let Some(id) = result["id"].as_str() {
            variables.insert("$ID", id.to_owned());
        }
    }

    for command in ["move-leader kitchen", "member promote kitchen --if-needed", "alarm disarm"] {
        assert_eq!(board.cli().json(command)["changed"], false, "{command}");
    }
    assert_eq!(board.cli().error_code("user add root:secret"), "already-exists");
}

#[test]
#[ignore = "slow"]
#[cfg(feature = "gpio")]
fn a_repeated_device_command_changes_nothing() {
    let board = start_board_with_config("kitchen", "gpio = 'simulated'\n");
    for command in DEVICE_COMMANDS {
        assert_changes_once(&board, command);
    }

    // A script may build a limit with one command for each condition.
    board.cli().ok("gpio add fan --line GPIO5 --output");
    for changed in [true, false] {
        for condition in ["button off", "06:00 to 22:00"] {
            let result = board.cli().json(["gpio", "limit", "fan", "--while", condition]);
            assert_eq!(result["changed"], changed, "{condition}");
        }
    }
}
