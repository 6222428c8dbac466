//! Simulates `solder gpio`, which needs a server and therefore real time. `tests/devices` runs
//! the recipes with the real commands.
//!
//! The value of a key has the same words as its command's flags: `--if-unknown on` is stored as
//! `if-unknown on`.

use solder_device_logic::controller::Role;
use solder_device_logic::{Automation, Failure, KeyPart, Limit, Number};

use crate::board_pair::{BoardPair, HALL};

/// Runs a command such as `gpio set hall/lamp on`.
pub(super) fn run(pair: &mut BoardPair, line: &str) {
    let words = shlex::split(line).expect("the quotes match");
    let words: Vec<&str> = words.iter().map(String::as_str).collect();

    match &words[1..] {
        ["rule", output, name, flags @ ..] => store_rule(pair, output, name, flags),
        ["limit", output, flags @ ..] => {
            let limit = Limit::parse(&without_dashes(flags)).unwrap();
            pair.put(&format!("{output}/limit"), &limit.to_string());
        }
        ["wire", input, output, flags @ ..] => {
            pair.put(&format!("{output}/wire/{input}"), &without_dashes(flags));
        }
        ["set", device, command @ ..] => set(pair, local_name(device), &without_dashes(command)),
        _ => panic!("unsupported command: {line}"),
    }
}

/// Runs a `gpio set` that must fail, and returns the reason.
pub(super) fn run_rejected(pair: &mut BoardPair, line: &str) -> Failure {
    let words: Vec<&str> = line.split_whitespace().collect();
    let ["gpio", "set", device, command @ ..] = &words[..] else {
        panic!("unsupported command: {line}")
    };
    pair.failing_command(HALL, local_name(device), &without_dashes(command))
}

fn store_rule(pair: &mut BoardPair, output: &str, name: &str, flags: &[&str]) {
    let key = format!("{output}/rule/{name}");
    let text = if let ["--pause" | "--resume"] = flags {
        pair.store.text(&format!("devices/{key}"))
    } else {
        // In the key, the conditions come last.
        let mut options: Vec<&[&str]> = flags.chunks(2).collect();
        options.sort_by_key(|option| option[0] == "--while");
        without_dashes(&options.concat())
    };

    let mut rule = Automation::parse(&KeyPart::Rule(name.to_owned()), &text).unwrap();
    rule.is_paused = flags == ["--pause"];
    pair.put(&key, &rule.to_string());
}

fn set(pair: &mut BoardPair, name: &str, command: &str) {
    if !matches!(pair.boards[HALL].devices[name].role, Role::Number(_)) {
        pair.command(HALL, name, command);
        return;
    }

    let value = Number::parse(command).unwrap();
    pair.with_controller(HALL, |controller, now| {
        let reply_id = 1;
        controller.set_number(now, name, value, "the owner", reply_id).unwrap();
    });
}

fn without_dashes(words: &[&str]) -> String {
    words.join(" ").replace("--", "")
}

fn local_name(device: &str) -> &str {
    device.strip_prefix("hall/").expect("a recipe uses one board")
}
