//! Runs every command against real servers. A new command needs a step here, or an exemption.

use serde_json::json;
use test_support::cluster::Cluster;
use test_support::server::free_address;
use test_support::skip;

use super::script::Step::{Follow, Local, Retry, Run};
use super::script::{Script, Step};
use super::{error_code, solder};
use crate::cli::board::Board;
use crate::cli::recover::{board, invite, wait_for};
use crate::cli::systemd::Service;

/// The commands that have no step, each with the reason.
const EXEMPTIONS: &[(&str, &str)] = &[
    ("completion", "prints a shell script"),
    ("serve", "prints a log, whose format is set by --log-format"),
    ("discovery serve", "prints a log, whose format is set by --log-format"),
    ("singleton", "is a step of a systemd unit, and prints only to the unit's log"),
    ("copy-config", "needs the files under /run that only the real solder.service has"),
    ("fail-safe", "has a result only after a crash, which tests/devices/json_output.rs covers"),
    ("service run", "leaves standard output to its child"),
];

const GRANT_LEASE: Step = Run("lease grant 10min");
const KEYS: &[Step] = &[
    Run("put k v"),
    Run("put log/ v --in-order"),
    Run("get k"),
    Run("get k --count-only"),
    Run("get k --print-value-only"),
    Run("ls"),
    Run("txn transaction"),
    Follow("watch k --rev 1"),
    Follow("watch k --now"),
    Run("lease list"),
    Run("lease timetolive $LEASE"),
    Run("lease keep-alive $LEASE --once"),
    Follow("lease keep-alive $LEASE"),
    Run("lease revoke $LEASE"),
    Follow("lock door"),
    Follow("elect chair me"),
    Run("queue put jobs x"),
    Run("queue list"),
    Run("queue list jobs"),
    Run("queue take jobs"),
    Run("queue retry jobs"),
    Run("render template rendered --once"),
    Follow("render template rendered"),
    Run("mirror $SOURCE --prefix remote/ --once"),
    Follow("mirror $SOURCE --prefix remote/"),
    Run("export"),
    Run("import keys.toml --dry-run"),
    Run("import keys.toml"),
    Run("del k"),
    Run("compaction 2"),
];

#[test]
fn key_commands_print_json() {
    let board = Board::new();
    let source = Board::new();
    source.ok(&["put", "remote/k", "v"]);

    let make_command = |args: &[&str]| board.command(args);
    let mut script = Script::new(&make_command);
    script.write("transaction", "\nget k\n\n\n");
    script.write("keys.toml", "format = 1\nprefix = ''\n[keys]\nimported = 'v'\n[end]\n");
    script.write("template", "{{ get('k') }}\n");
    script.set("$SOURCE", source.0.address());
    script.set("$LEASE", format!("{:x}", script.run(GRANT_LEASE)["ID"].as_i64().unwrap()));
    script.run_all(KEYS);
}

const USERS: &[Step] = &[
    Run("role add reader"),
    Run("role grant-permission reader read k"),
    Run("role get reader"),
    Run("role list"),
    Run("user add ann:secret"),
    Run("user grant-role ann reader"),
    Run("user get ann"),
    Run("user get ann --detail"),
    Run("user list"),
    Run("user revoke-role ann reader"),
    Run("role revoke-permission reader k"),
    Run("role delete reader"),
    Run("user delete ann"),
    Run("user add root:secret"),
    Run("user grant-role root root"),
    Run("auth status"),
    Run("auth enable"),
    Run("auth disable --user root:secret"),
];
const CHANGE_PASSWORD: Step = Run("user passwd root --interactive=false");

#[test]
fn user_commands_print_json() {
    let board = Board::new();
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(password.path(), "another\n").unwrap();

    let make_command = |args: &[&str]| {
        let mut command = board.command(args);
        command.stdin(password.reopen().unwrap());
        command
    };
    let script = Script::new(&make_command);
    script.run_all(USERS);
    script.run(CHANGE_PASSWORD);
}

const CREATE_INVITATION: Step = Run("invite add");
const CREATE_TOKEN: Step = Run("access new laptop");
const ADMINISTRATION: &[Step] = &[
    Retry("status"),
    Local("version"),
    Local("man pages"),
    Local("check-config"),
    Run("check perf"),
    Run("endpoint health"),
    Run("endpoint status"),
    Run("endpoint hashkv"),
    Run("alarm list"),
    Run("alarm disarm"),
    Run("defrag"),
    Run("cluster get"),
    Run("cluster set --voters 5"),
    Run("member renew-key"),
    Run("discovery new"),
    Run("invite"),
    Run("invite --card boot --name shed"),
    Run("invite list"),
    Run("invite remove $INVITATION"),
    Run("access list"),
    Local("login $TOKEN"),
    Local("login --forget-boards"),
    Local("logout"),
    Run("access revoke laptop"),
    Run("backup backup.db"),
    Run("snapshot save snapshot.db"),
    Local("snapshot status snapshot.db"),
    Local("snapshot restore snapshot.db --data-dir restored"),
    Local("defrag --data-dir restored"),
    Local("restore backup.db --accesses none"),
];
const STOPPED: &[Step] =
    &[Local("wal dump $DATA"), Local("wal verify $DATA"), Local("wal salvage $DATA")];

#[test]
fn administrative_commands_print_json() {
    let service = start("kitchen", "");
    let make_command = |args: &[&str]| service.command(args);
    let mut script = Script::new(&make_command);
    script.write("boot/config.txt", "");
    script.set("$DATA", service.path("data").display());
    script.set("$INVITATION", script.run(CREATE_INVITATION)["id"].as_str().unwrap());
    script.set("$TOKEN", script.run(CREATE_TOKEN)["url"].as_str().unwrap());
    script.run_all(ADMINISTRATION);

    service.systemctl("stop");
    script.run_all(STOPPED);
}

const RELOAD: Step = Local("reload");

#[test]
fn reload_prints_json() {
    if !skip::require_root("to reload the service") {
        return;
    }

    let service = start("kitchen", "");
    Script::new(&|args| service.command(args)).run(RELOAD);
}

const JOIN: Step = Local("join $INVITATION");
const RECOVER: Step = Local("recover --yes");

#[test]
fn join_and_recover_print_json() {
    let kitchen = start("kitchen", "");
    let hall = start("hall", "");
    let make_command = |args: &[&str]| hall.command(args);
    let mut script = Script::new(&make_command);

    script.set("$INVITATION", format!("{} --fresh", invite(&kitchen)));
    assert_eq!(script.run(JOIN)["joined"], true);

    kitchen.systemctl("stop");
    wait_for(&hall, "no-quorum");
    assert_eq!(script.run(RECOVER), json!({ "old_data": hall.aside().iter().max() }));
}

const PROMOTE: Step = Retry("member promote m1");
const ADD_MEMBER: Step = Retry("member add m2 --learner --peer-urls $UNUSED");
const MEMBERS: &[Step] = &[
    Run("member list"),
    Run("member update m1 --peer-urls $PEER"),
    Retry("member remove $ADDED"),
    Retry("move-leader m1"),
];

#[test]
fn member_commands_print_json() {
    let mut cluster = Cluster::with_voters(1);
    let (learner, _) = cluster.join_learner();
    let make_command = |args: &[&str]| {
        let mut command = solder("");
        let endpoints = format!("{},{}", cluster.address(0), cluster.address(learner));
        command.env("SOLDER_ENDPOINTS", endpoints).args(args);
        command
    };

    let mut script = Script::new(&make_command);
    script.set("$PEER", cluster.peer(learner));
    script.set("$UNUSED", format!("http://{}", free_address()));
    script.run(PROMOTE);
    let added = script.run(ADD_MEMBER)["member"]["ID"].as_u64().unwrap();
    script.set("$ADDED", format!("{added:016x}"));
    script.run_all(MEMBERS);
}

const DEMO: Step = Follow("demo --size 1 --verbose");

#[test]
fn the_demo_prints_json() {
    let make_command = |args: &[&str]| {
        let mut command = solder("");
        command.args(args);
        command
    };
    assert!(Script::new(&make_command).run(DEMO)["event"].is_string());
}

const SERVICES: &[Step] = &[
    Retry("service add web --port 80 --check off"),
    Run("service add backup --check heartbeat --interval 1min"),
    Run("service pass backup"),
    Run("service fail backup"),
    Retry("service resolve web"),
    Run("service list"),
    Follow("service watch"),
    Run("service drain web"),
    Run("service undrain web"),
    Run("service remove web"),
];

#[test]
fn service_commands_print_json() {
    let service = start("kitchen", "");
    Script::new(&|args| service.command(args)).run_all(SERVICES);
}

const DEVICES: &[Step] = &[
    Local("gpio add lamp --line GPIO17 --output"),
    Local("gpio add button --line GPIO27 --input"),
    Run("gpio list"),
    Retry("gpio get kitchen/lamp"),
    Run("gpio set kitchen/lamp on"),
    Run("gpio why kitchen/lamp"),
    Local("gpio add door --line GPIO23 --output --pulse 100ms"),
    Run("gpio pulse kitchen/door"),
    Run("gpio press kitchen/button"),
    Run("gpio wire kitchen/button kitchen/lamp"),
    Run("gpio wires list"),
    Run("gpio wires remove kitchen/button kitchen/lamp"),
    Run("gpio wires add kitchen/button kitchen/lamp"),
    Run("gpio automations remove kitchen/button kitchen/lamp"),
    Run("gpio automations add wire kitchen/button kitchen/lamp"),
    Run("gpio combine kitchen/lamp any"),
    Run("gpio schedule kitchen/lamp --from 18:00 --to 23:00"),
    Run("gpio automations add schedule kitchen/lamp --from 19:00 --to 23:00"),
    Run("gpio automations list"),
    Run("gpio limit kitchen/lamp --while 'kitchen/button off'"),
    Local("gpio add fan --line GPIO22 --output"),
    Local("gpio remove fan"),
];
const DEVICES_STOPPED: &[Step] = &[Local("run-device blinds on")];

#[test]
#[cfg(feature = "gpio")]
fn device_commands_print_json() {
    let config = "gpio = 'simulated'\n[devices.blinds]\ncommand = '/bin/true'\n";
    let service = start("kitchen", config);
    let make_command = |args: &[&str]| service.command(args);
    let script = Script::new(&make_command);
    script.run_all(DEVICES);

    service.systemctl("stop");
    script.run_all(DEVICES_STOPPED);
}

const OFFLINE_DEVICE: &[Step] =
    &[Retry("gpio set shed/lamp on --when-back"), Run("gpio cancel shed/lamp")];

#[test]
#[cfg(feature = "gpio")]
fn commands_for_an_offline_board_print_json() {
    let kitchen = start("kitchen", "gpio = 'simulated'\n");
    let lamp = "gpio = 'simulated'\n[devices.lamp]\nline = 'GPIO17'\ndirection = 'output'\n";
    let shed = board("shed", &format!("discovery = '{}'\n{lamp}", invite(&kitchen)));
    let make_command = |args: &[&str]| kitchen.command(args);
    let script = Script::new(&make_command);
    script.run(Retry("gpio get shed/lamp"));

    shed.systemctl("stop");
    script.run_all(OFFLINE_DEVICE);
}

fn start(name: &str, config: &str) -> Service {
    let service = board(name, config);
    service.ok(&["get", "ready"]);
    service
}

#[test]
fn every_command_has_a_step_or_an_exemption() {
    let single_steps = [
        GRANT_LEASE,
        CHANGE_PASSWORD,
        CREATE_INVITATION,
        CREATE_TOKEN,
        RELOAD,
        JOIN,
        RECOVER,
        PROMOTE,
        ADD_MEMBER,
        DEMO,
    ];
    let steps = [
        &single_steps,
        KEYS,
        USERS,
        ADMINISTRATION,
        STOPPED,
        MEMBERS,
        SERVICES,
        DEVICES,
        DEVICES_STOPPED,
        OFFLINE_DEVICE,
    ]
    .concat();

    let commands = solder_cli::leaf_commands();
    for command in &commands {
        let prefix = format!("{command} ");
        let has_step = steps.iter().any(|step| format!("{} ", step.line()).starts_with(&prefix));
        let is_exempt = EXEMPTIONS.iter().any(|(exempt, _)| exempt == command);
        assert!(has_step != is_exempt, "`{command}` needs either a step or an exemption");
    }
    for (exempt, _) in EXEMPTIONS {
        assert!(commands.iter().any(|command| command == exempt), "`{exempt}` is not a command");
    }
}

#[test]
fn every_command_reports_an_unknown_flag_in_json() {
    for command in solder_cli::leaf_commands() {
        let output = solder(&format!("{command} --no-such-flag")).output().unwrap();
        assert_eq!(error_code(&output).as_deref(), Ok("usage"), "{command}");
    }
}

/// `Script` checks the other client commands without a server.
#[test]
fn streams_and_locks_report_an_unreachable_server_in_json() {
    for line in ["watch k", "lock door", "elect chair me", "lease keep-alive 1"] {
        let mut command = solder(line);
        let output = command.env("SOLDER_ENDPOINTS", free_address().to_string()).output().unwrap();
        assert_eq!(error_code(&output).as_deref(), Ok("unreachable"), "{line}");
    }
}
