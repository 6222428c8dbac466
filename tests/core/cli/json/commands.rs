//! Runs every command with JSON output against real servers. Each step must succeed and print only
//! JSON. Steps run in order, and later steps use what earlier steps have created.
//!
//! | Step | Runs the command |
//! |---|---|
//! | `Client` | Once, and then without a server, which must give a JSON error |
//! | `RetriedClient` | Like `Client`, but repeats it until the cluster is ready |
//! | `Streaming` | Until it has printed its first line |
//! | `Local` | Once. It does not use `--endpoints` |
//!
//! The steps are constants, so that the last test can check that every command has one.

use serde_json::json;
use test_support::fault::Network;
use test_support::server::free_address;
use test_support::{Cli, Cluster, Server, require};

use super::json_cli;
use super::script::Step::{Client, Local, RetriedClient, Streaming};
use super::script::{Script, Step};
use crate::cli::helpers::txn_input;
use crate::cli::recovery::{invite, start_board, start_board_with_config, wait_for_condition};

const GRANT_LEASE: Step = Client("lease grant 10min");
const KEY_STEPS: &[Step] = &[
    Client("put k v"),
    Client("put log/ v --in-order"),
    Client("get k"),
    Client("get k --count-only"),
    Client("get k --print-value-only"),
    Client("ls"),
    Client("history k"),
    Client("txn transaction"),
    Streaming("watch k --rev 1"),
    Streaming("watch k --now"),
    Client("lease list"),
    Client("lease timetolive $LEASE"),
    Client("lease keep-alive $LEASE --once"),
    Streaming("lease keep-alive $LEASE"),
    Client("lease revoke $LEASE"),
    Streaming("lock door"),
    Streaming("elect chair me"),
    Client("queue put jobs x"),
    Client("queue list"),
    Client("queue list jobs"),
    Client("queue take jobs"),
    Client("queue retry jobs"),
    Client("render template rendered --once"),
    Streaming("render template rendered"),
    Client("mirror $SOURCE --prefix remote/ --once"),
    Streaming("mirror $SOURCE --prefix remote/"),
    Client("export"),
    Client("import keys.toml --dry-run"),
    Client("import keys.toml"),
    Client("del k"),
    Client("compaction 2"),
];

#[test]
#[ignore = "slow"]
fn key_commands_print_json() {
    let server = Server::new().started();
    let source = Server::new().started();
    source.cli().ok("put remote/k v");

    let mut script = Script::new(server.cli());
    script.write_file("transaction", &txn_input("get k"));
    // This is the format of `solder export`. The line `[end]` shows that the file is complete.
    script.write_file("keys.toml", "format = 1\nprefix = ''\n[keys]\nimported = 'v'\n[end]\n");
    script.write_file("template", "{{ get('k') }}\n");
    script.set_variable("$SOURCE", source.address());

    let lease = script.run(GRANT_LEASE)["ID"].as_i64().unwrap();
    script.set_variable("$LEASE", format!("{lease:x}"));
    script.run_all(KEY_STEPS);
}

const USER_STEPS: &[Step] = &[
    Client("role add reader"),
    Client("role grant-permission reader read k"),
    Client("role get reader"),
    Client("role list"),
    Client("user add ann:secret"),
    Client("user grant-role ann reader"),
    Client("user get ann"),
    Client("user get ann --detail"),
    Client("user list"),
    Client("user revoke-role ann reader"),
    Client("role revoke-permission reader k"),
    Client("role delete reader"),
    Client("user delete ann"),
    Client("user add root:secret"),
    Client("user grant-role root root"),
    Client("auth status"),
    Client("auth enable"),
    Client("auth disable --user root:secret"),
    Client("user passwd root --interactive=false"),
];

#[test]
#[ignore = "slow"]
fn user_commands_print_json() {
    let server = Server::new().args("--bcrypt-cost=4").started();
    let script = Script::new(server.cli().stdin("new-password\n"));

    script.run_all(USER_STEPS);
}

const CREATE_INVITATION: Step = Client("invite add");
const CREATE_TOKEN: Step = Client("access new laptop");
const ADMIN_STEPS: &[Step] = &[
    RetriedClient("status"),
    Local("version"),
    Local("man pages"),
    Local("check-config"),
    Client("check perf"),
    Client("endpoint health"),
    Client("endpoint status"),
    Client("endpoint hashkv"),
    Client("alarm list"),
    Client("alarm disarm"),
    Client("defrag"),
    Client("cluster get"),
    Client("cluster set --voters 5"),
    Client("member renew-key"),
    Client("discovery new"),
    Client("invite"),
    Client("invite --card boot --name shed"),
    Client("invite list"),
    Client("invite remove $INVITATION"),
    Client("access list"),
    Local("login $TOKEN"),
    Local("login --forget-boards"),
    Local("login --list"),
    Local("login --use laptop"),
    Local("logout"),
    Client("access revoke laptop"),
    Client("backup backup.db"),
    Client("snapshot save snapshot.db"),
    Local("snapshot status snapshot.db"),
    Local("snapshot restore snapshot.db --data-dir restored"),
    Local("recover --save rescued.backup"),
    Local("defrag --data-dir restored"),
    Local("restore backup.db --accesses none"),
];
const WAL_STEPS: &[Step] = &[Local("wal dump $DATA"), Local("wal verify $DATA")];

#[test]
#[ignore = "needs root"]
fn administrative_commands_print_json() {
    // A login connects to the board's published address, which is not on loopback.
    let _network = Network::create(0);
    let service = start_board("kitchen");
    let mut script = Script::new(service.cli());
    // This makes `boot` look like the boot partition of an SD card, for `invite --card`.
    script.write_file("boot/config.txt", "");
    script.set_variable("$DATA", service.path("data").display());

    let invitation = script.run(CREATE_INVITATION);
    script.set_variable("$INVITATION", invitation["id"].as_str().unwrap());
    let token = script.run(CREATE_TOKEN);
    script.set_variable("$TOKEN", token["url"].as_str().unwrap());
    script.run_all(ADMIN_STEPS);

    // These commands need the data directory for themselves.
    service.systemctl("stop");
    script.run_all(WAL_STEPS);
}

const RELOAD: Step = Local("reload");

#[test]
#[ignore = "needs root"]
fn reload_prints_json() {
    require::root("to reload the service");

    let service = start_board("kitchen");
    Script::new(service.cli()).run(RELOAD);
}

const JOIN: Step = Local("join $INVITE_URL --fresh");
const RECOVER: Step = Local("recover --yes");

#[test]
#[ignore = "slow"]
fn join_and_recover_print_json() {
    let kitchen = start_board("kitchen");
    let hall = start_board("hall");
    let mut script = Script::new(hall.cli());

    script.set_variable("$INVITE_URL", invite(&kitchen));
    assert_eq!(script.run(JOIN)["joined"], true);

    // `recover` works only on a board whose cluster has lost its quorum.
    kitchen.systemctl("stop");
    wait_for_condition(&hall, "no-quorum");
    let result = script.run(RECOVER);

    let newest_backup = hall.data_backups().into_iter().max();
    assert_eq!(result["old_data"], json!(newest_backup));
}

const PROMOTE: Step = RetriedClient("member promote m1");
const ADD_MEMBER: Step = RetriedClient("member add m2 --learner --peer-urls $UNUSED");
const MEMBER_STEPS: &[Step] = &[
    Client("member list"),
    Client("member update m1 --peer-urls $PEER"),
    RetriedClient("member remove $ADDED"),
    RetriedClient("move-leader m1"),
];

#[test]
#[ignore = "slow"]
fn member_commands_print_json() {
    // The members are called `m0` and `m1`. `m1` starts as a learner, which does not vote.
    let mut cluster = Cluster::with_voters(1);
    let (learner, _) = cluster.join_learner();
    let endpoints = format!("{},{}", cluster.address(0), cluster.address(learner));

    let mut script = Script::new(Cli::new().endpoint(endpoints));
    script.set_variable("$PEER", cluster.peer_url(learner));
    script.set_variable("$UNUSED", format!("http://{}", free_address()));

    script.run(PROMOTE);
    let added = script.run(ADD_MEMBER)["member"]["ID"].as_u64().unwrap();
    script.set_variable("$ADDED", format!("{added:016x}"));
    script.run_all(MEMBER_STEPS);
}

const DEMO: Step = Streaming("demo --port 0 --size 1 --verbose");

#[test]
fn the_demo_prints_json() {
    let first_event = Script::new(json_cli()).run(DEMO);

    assert!(first_event["event"].is_string());
}

const SERVICE_STEPS: &[Step] = &[
    RetriedClient("service add web --port 80 --check off"),
    Client("service add backup --check heartbeat --interval 1min"),
    Client("service pass backup"),
    Client("service fail backup"),
    RetriedClient("service resolve web"),
    Client("service list"),
    Streaming("service watch"),
    Client("service drain web"),
    Client("service undrain web"),
    Client("service remove web"),
];

#[test]
#[ignore = "slow"]
fn service_commands_print_json() {
    let service = start_board("kitchen");
    Script::new(service.cli()).run_all(SERVICE_STEPS);
}

const DEVICE_STEPS: &[Step] = &[
    Local("gpio add lamp --line GPIO17 --output"),
    Local("gpio add button --line GPIO27 --input"),
    Client("gpio list"),
    RetriedClient("gpio get kitchen/lamp"),
    Client("gpio set kitchen/lamp on"),
    Client("gpio why kitchen/lamp"),
    Client("gpio history kitchen/lamp"),
    Local("gpio add door --line GPIO23 --output --pulse 100ms"),
    Client("gpio pulse kitchen/door"),
    Client("gpio press kitchen/button"),
    Client("gpio wire kitchen/button kitchen/lamp"),
    Client("gpio automations remove kitchen/button kitchen/lamp"),
    Client("gpio rule kitchen/lamp pressed --while 'kitchen/button on'"),
    Client("gpio rule"),
    Client("gpio automations list"),
    Client("gpio limit kitchen/lamp --while 'kitchen/button off'"),
    Local("gpio add fan --line GPIO22 --output"),
    Local("gpio edit fan --longest-on 15m"),
    Local("gpio remove fan"),
    Local("gpio rename lamp light"),
];
const STOPPED_SERVER_STEPS: &[Step] = &[Local("run-device blinds on")];

#[test]
#[ignore = "slow"]
#[cfg(feature = "gpio")]
fn device_commands_print_json() {
    let config = "gpio = 'simulated'\n[devices.blinds]\ncommand = '/bin/true'\n";
    let service = start_board_with_config("kitchen", config);
    let script = Script::new(service.cli());
    script.run_all(DEVICE_STEPS);

    service.systemctl("stop");
    script.run_all(STOPPED_SERVER_STEPS);
}

const OFFLINE_BOARD_STEPS: &[Step] =
    &[RetriedClient("gpio set shed/lamp on --when-back"), Client("gpio cancel shed/lamp")];

#[test]
#[ignore = "slow"]
#[cfg(feature = "gpio")]
fn commands_for_an_offline_board_print_json() {
    let kitchen = start_board_with_config("kitchen", "gpio = 'simulated'\n");
    let lamp = "gpio = 'simulated'\n[devices.lamp]\nline = 'GPIO17'\ndirection = 'output'\n";
    let shed =
        start_board_with_config("shed", &format!("discovery = '{}'\n{lamp}", invite(&kitchen)));
    let script = Script::new(kitchen.cli());
    script.run(RetriedClient("gpio get shed/lamp"));

    shed.systemctl("stop");
    script.run_all(OFFLINE_BOARD_STEPS);
}

/// The commands that have no step, each with the reason.
const EXEMPTIONS: &[(&str, &str)] = &[
    ("completion", "prints a shell script"),
    ("serve", "prints a log, whose format is set by --log-format"),
    ("discovery serve", "prints a log, whose format is set by --log-format"),
    ("singleton", "is a step of a systemd unit, and prints only to the unit's log"),
    ("purge-warning", "is a step of the package's script, which reads its output"),
    ("upgrade-lock", "is a step of the package's script, which reads its output"),
    ("copy-config", "needs the files under /run that only the real solder.service has"),
    ("fail-safe", "has a result only after a crash, which tests/devices/json_output.rs covers"),
    ("service run", "leaves standard output to its child"),
];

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
        KEY_STEPS,
        USER_STEPS,
        ADMIN_STEPS,
        WAL_STEPS,
        MEMBER_STEPS,
        SERVICE_STEPS,
        DEVICE_STEPS,
        STOPPED_SERVER_STEPS,
        OFFLINE_BOARD_STEPS,
    ]
    .concat()
}

#[test]
fn every_command_has_a_step_or_an_exemption() {
    let steps = all_steps();
    let commands = solder_cli::checks::leaf_commands(&crate::program::SOLDER);

    for command in &commands {
        // The trailing spaces keep a step for `check-config` from counting for `check`.
        let prefix = format!("{command} ");
        let has_step = steps.iter().any(|step| format!("{} ", step.line()).starts_with(&prefix));
        let is_exempt = EXEMPTIONS.iter().any(|(exempt, _)| exempt == command);
        assert!(has_step != is_exempt, "`{command}` needs either a step or an exemption");
    }
    for (exempt, _) in EXEMPTIONS {
        assert!(commands.iter().any(|command| command == exempt), "`{exempt}` is not a command");
    }
}
