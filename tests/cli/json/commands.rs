//! Runs every command with JSON output against real servers. [`Script`] checks each step.
//!
//! A new command needs a step here, or an exemption. The steps are constants so that
//! `every_command_has_a_step_or_an_exemption` can compare them with the list of commands.
//!
//! A step must succeed and print only JSON. `Run` is a client command, which must also report a
//! JSON error when it is repeated without a server. `Retry` is like `Run`, but is repeated until it
//! succeeds. `Follow` keeps running, and is stopped after its first line. `Local` ignores
//! `--endpoints`. `$NAME` is a variable that the test sets with `Script::set`.
//!
//! `start_board` starts a server under a simulated systemd, with extra lines for its config file.
//! Steps run in order, and later steps use what earlier steps have created.

use serde_json::json;
use test_support::server::free_address;
use test_support::{Cli, Cluster, Server, skip};

use super::script::Step::{Follow, Local, Retry, Run};
use super::script::{Script, Step};
use super::{json_cli, validated_error_code};
use crate::cli::recovery::{invite, start_board, wait_for_condition};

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
    let server = Server::new().started();
    let source = Server::new().started();
    source.cli().ok("put remote/k v");

    let mut script = Script::new(server.cli());
    // As in etcdctl, a transaction has three sections that each end with an empty line: the
    // comparisons, the requests on success, and the requests on failure. Only the second is used.
    script.write("transaction", "\nget k\n\n\n");
    // This is the format of `solder export`. The line `[end]` shows that the file is complete.
    script.write("keys.toml", "format = 1\nprefix = ''\n[keys]\nimported = 'v'\n[end]\n");
    script.write("template", "{{ get('k') }}\n");
    script.set("$SOURCE", source.address());

    let lease = script.run(GRANT_LEASE)["ID"].as_i64().unwrap();
    script.set("$LEASE", format!("{lease:x}"));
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
    Run("user passwd root --interactive=false"),
];

#[test]
fn user_commands_print_json() {
    let server = Server::new().args("--bcrypt-cost=4").started();
    let script = Script::new(server.cli().stdin("new-password\n"));

    script.run_all(USERS);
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
const WAL_TOOLS: &[Step] =
    &[Local("wal dump $DATA"), Local("wal verify $DATA"), Local("wal salvage $DATA")];

#[test]
fn administrative_commands_print_json() {
    let service = start_board("kitchen", "");
    let mut script = Script::new(service.cli());
    // This makes `boot` look like the boot partition of an SD card, for `invite --card`.
    script.write("boot/config.txt", "");
    script.set("$DATA", service.path("data").display());

    let invitation = script.run(CREATE_INVITATION);
    script.set("$INVITATION", invitation["id"].as_str().unwrap());
    let token = script.run(CREATE_TOKEN);
    script.set("$TOKEN", token["url"].as_str().unwrap());
    script.run_all(ADMINISTRATION);

    // These commands need the data directory for themselves.
    service.systemctl("stop");
    script.run_all(WAL_TOOLS);
}

const RELOAD: Step = Local("reload");

#[test]
fn reload_prints_json() {
    if !skip::require_root("to reload the service") {
        return;
    }

    let service = start_board("kitchen", "");
    Script::new(service.cli()).run(RELOAD);
}

const JOIN: Step = Local("join $INVITE_URL --fresh");
const RECOVER: Step = Local("recover --yes");

#[test]
fn join_and_recover_print_json() {
    let kitchen = start_board("kitchen", "");
    let hall = start_board("hall", "");
    let mut script = Script::new(hall.cli());

    script.set("$INVITE_URL", invite(&kitchen));
    assert_eq!(script.run(JOIN)["joined"], true);

    // `recover` works only on a board whose cluster has lost its quorum.
    kitchen.systemctl("stop");
    wait_for_condition(&hall, "no-quorum");
    let result = script.run(RECOVER);

    let newest_backup = hall.data_backups().into_iter().max();
    assert_eq!(result, json!({ "old_data": newest_backup }));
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
    // The members are called `m0` and `m1`. `m1` starts as a learner, which does not vote.
    let mut cluster = Cluster::with_voters(1);
    let (learner, _) = cluster.join_learner();
    let endpoints = format!("{},{}", cluster.address(0), cluster.address(learner));

    let mut script = Script::new(Cli::new().endpoint(endpoints));
    script.set("$PEER", cluster.peer_url(learner));
    script.set("$UNUSED", format!("http://{}", free_address()));

    script.run(PROMOTE);
    let added = script.run(ADD_MEMBER)["member"]["ID"].as_u64().unwrap();
    script.set("$ADDED", format!("{added:016x}"));
    script.run_all(MEMBERS);
}

const DEMO: Step = Follow("demo --size 1 --verbose");

#[test]
fn the_demo_prints_json() {
    let first_event = Script::new(json_cli()).run(DEMO);

    assert!(first_event["event"].is_string());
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
    let service = start_board("kitchen", "");
    Script::new(service.cli()).run_all(SERVICES);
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
    let service = start_board("kitchen", config);
    let script = Script::new(service.cli());
    script.run_all(DEVICES);

    service.systemctl("stop");
    script.run_all(DEVICES_STOPPED);
}

const OFFLINE_DEVICE: &[Step] =
    &[Retry("gpio set shed/lamp on --when-back"), Run("gpio cancel shed/lamp")];

#[test]
#[cfg(feature = "gpio")]
fn commands_for_an_offline_board_print_json() {
    let kitchen = start_board("kitchen", "gpio = 'simulated'\n");
    let lamp = "gpio = 'simulated'\n[devices.lamp]\nline = 'GPIO17'\ndirection = 'output'\n";
    let shed = start_board("shed", &format!("discovery = '{}'\n{lamp}", invite(&kitchen)));
    let script = Script::new(kitchen.cli());
    script.run(Retry("gpio get shed/lamp"));

    shed.systemctl("stop");
    script.run_all(OFFLINE_DEVICE);
}

/// Returns the steps of all tests in this file.
fn all_steps() -> Vec<Step> {
    let single_steps = [
        GRANT_LEASE,
        CREATE_INVITATION,
        CREATE_TOKEN,
        RELOAD,
        JOIN,
        RECOVER,
        PROMOTE,
        ADD_MEMBER,
        DEMO,
    ];
    [
        &single_steps,
        KEYS,
        USERS,
        ADMINISTRATION,
        WAL_TOOLS,
        MEMBERS,
        SERVICES,
        DEVICES,
        DEVICES_STOPPED,
        OFFLINE_DEVICE,
    ]
    .concat()
}

#[test]
fn every_command_has_a_step_or_an_exemption() {
    let steps = all_steps();
    let commands = solder_cli::leaf_commands();

    for command in &commands {
        // The trailing spaces keep a step for `gpio wires` from counting for `gpio wire`.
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
        let output = json_cli().run(format!("{command} --no-such-flag"));
        assert_eq!(validated_error_code(&output).as_deref(), Ok("usage"), "{command}");
    }
}

/// `Script` repeats `Run` and `Retry` steps without a server, but not `Follow` steps such as these.
#[test]
fn streams_and_locks_report_an_unreachable_server_in_json() {
    for line in ["watch k", "lock door", "elect chair me", "lease keep-alive 1"] {
        let output = json_cli().run(line);
        assert_eq!(validated_error_code(&output).as_deref(), Ok("unreachable"), "{line}");
    }
}
