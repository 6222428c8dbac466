//! `solder check-downgrade` names what an older version would ignore or reject.

use std::fs;

use tempfile::TempDir;
use test_support::{Cli, Cluster, assert_contains, wait};

use super::{outputs_config, wait_until_off};
use crate::devices::fixture::{input_config, start_cluster};

fn start_board() -> Cluster {
    let config = outputs_config(&["heater", "fan"]) + &input_config("permit", 5);
    let cluster = start_cluster(1, &config);
    wait_until_off(&cluster, &["heater", "fan", "permit"]);
    cluster
}

fn check_command(cluster: &Cluster, version: &str) -> String {
    format!("check-downgrade {version} --data-dir {}", cluster.server(0).data_dir().display())
}

#[test]
#[ignore = "slow"]
fn each_newer_feature_prevents_a_downgrade_until_it_is_removed() {
    let cluster = start_board();
    let check = check_command(&cluster, "0.2.0-1");
    cluster.cli(0).ok("gpio wire m0/permit m0/fan");

    let unwire = "del devices/m0/heater/wire/ --prefix";
    for (add, remove, reason) in [
        (
            "gpio limit m0/heater --while 'm0/permit on'",
            "gpio limit m0/heater --remove",
            "m0/heater: its limit",
        ),
        (
            "gpio combine m0/heater all",
            "gpio combine m0/heater latest",
            "m0/heater: `gpio combine`",
        ),
        ("gpio set m0/heater off --keep", "gpio set m0/heater off", "m0/heater: `off --keep`"),
        ("gpio set m0/heater off --for 1h", "gpio set m0/heater off", "m0/heater: `off --for`"),
        ("gpio wire m0/fan m0/heater", unwire, "its wire from m0/fan"),
        ("gpio wire m0/permit m0/heater --while 'm0/fan on'", unwire, "its wire from m0/permit"),
        ("service add web --id web-2 --port 81 --check off", "service remove web-2", "web-2"),
    ] {
        cluster.cli(0).ok(add);
        wait::until(reason, || Cli::new().run(&check).stderr.contains(reason));
        Cli::new().ok(check_command(&cluster, "0.3.0"));

        cluster.cli(0).ok(remove);
        Cli::new().retry(&check);
    }
}

#[test]
#[ignore = "slow"]
fn named_rules_and_timed_conditions_need_version_0_4() {
    let cluster = start_board();
    let check = check_command(&cluster, "0.3.0");

    for (command, flags, reason) in [
        ("rule m0/heater day", "--while 'm0/permit on'", "its rule day"),
        ("rule m0/heater night", "--while 'm0/permit on' --pause", "its rule night"),
        ("limit m0/heater", "--while 'm0/permit on for 5m'", "a condition of its limit"),
        ("wire m0/permit m0/heater", "--while 'm0/fan on within 1m'", "its wire from m0/permit"),
    ] {
        cluster.cli(0).ok(format!("gpio {command} {flags}"));
        wait::until(reason, || Cli::new().run(&check).stderr.contains(reason));

        cluster.cli(0).ok(format!("gpio {command} --remove"));
        Cli::new().retry(&check);
    }
}

/// Version 0.3.0 does not record the rules in the guard file.
#[test]
#[ignore = "slow"]
fn finds_the_rules_in_the_store_of_a_stopped_server() {
    let mut cluster = start_board();
    cluster.cli(0).ok("gpio combine m0/heater all");
    cluster.cli(0).ok("gpio rule m0/fan day --while 'm0/permit on'");
    cluster.stop(0);
    fs::remove_file(cluster.server(0).data_dir().join("past/guards.json")).unwrap();

    let error = Cli::new().fails(check_command(&cluster, "0.2.0"));

    assert_contains(&error, "m0/heater: `gpio combine`");
    assert_contains(&Cli::new().fails(check_command(&cluster, "0.3.0")), "m0/fan: its rule day");
}

fn needed_version(config: &str) -> String {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("config"), config).unwrap();
    let cli = Cli::new().current_dir(dir.path());
    let report = cli.json("check-downgrade --config-file config --data-dir .");
    report["needs"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn newer_settings_prevent_a_downgrade() {
    for config in [
        "check-networks = '10.0.0.0/8'",
        "auto-tls = true",
        "max-txn-ops = 500",
        "listen-client-urls = 'unix:///run/solder.sock'",
        "watch-progress-notify-interval: 5000000000",
        "cors:\n  - http://hall",
        "[devices.holiday]\nvirtual = true",
        "[devices.fan]\npwm = 'GPIO18'",
        "[devices.fan]\ncommand = '/bin/true'\nrestore = 'rules'",
        "[service.node_exporter]\nport = 9100",
        "[service.web]\nport = 80\ntags = ['traefik.enable=true']",
        "[service.web]\nport = 80\naddress = 'nas.local'",
        "[service.web]\nport = 80\ncheck = 'dns'",
        "[service.web]\nport = 80\nname = 'web'",
        "[service.web]\nport = 80\nmeta = { base = 'dc=home,dc=lan' }",
    ] {
        assert_eq!(needed_version(config), "0.3.0", "{config}");
    }
}

#[test]
#[ignore = "slow"]
fn older_settings_allow_a_downgrade() {
    for config in [
        "name: hall\nauto-tls: false\nmax-txn-ops: 128",
        "[devices.fan]\npwm = 'pwmchip0:0'\nrestore = 'initial'",
        "[service.web]\nport = 80\ntags = ['blue', 'v-2']\naddress = '10.0.0.7'",
        "[service.web]\nport = 80\ncheck = '/health'\nmeta = { a = '1', b = '2' }",
        "[service.web]\nport = 80\ncheck-command = '/bin/true'\ntimeout = '3s'",
        "[service.job]\ncheck-command = '/bin/true'",
    ] {
        assert_eq!(needed_version(config), "0.2.0", "{config}");
    }
}
