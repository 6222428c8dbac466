//! `solder-core` is no way around the rules of an extension.

use serde_json::json;
use test_support::client::b64;
use test_support::program::solder;
use test_support::wait::until;
use test_support::{Server, assert_contains};

use crate::{core_binary, core_cli, core_server, start_founder, start_invited};

const HEATER: &str =
    "gpio = 'simulated'\n[devices.heater]\nline = 'GPIO17'\ndirection = 'output'\n";
const LIMIT_KEY: &str = "devices/first/heater/limit";

#[track_caller]
fn assert_says_to_use_solder(message: &str) {
    let text = message.to_lowercase().replace('\'', "`");
    assert!(text.contains("use `solder`") || text.contains("runs `solder`"), "{message}");
}

fn start_with_limited_heater() -> Server {
    let config = format!("{HEATER}[devices.allowed]\nvirtual = true\n");
    let server = start_founder(Server::new().binary(solder()).config(&config));
    server.cli().retry("gpio limit first/heater --while 'first/allowed on'");
    server
}

#[test]
fn refuses_the_settings_of_extensions() {
    for mut server in [
        core_server().config(HEATER),
        core_server().config("[services.web]\nport = 80\n"),
        core_server().args("--dns=127.0.0.1:0"),
        core_server().args("--on-alert=/bin/true"),
        core_server().env("SOLDER_GPIO", "simulated"),
    ] {
        assert_says_to_use_solder(&server.try_start().unwrap_err());
    }
}

#[test]
fn refuses_the_commands_of_extensions() {
    let server = core_server();
    for command in ["gpio list", "service list", "render a b", "access new phone --device a/b"] {
        assert_says_to_use_solder(&core_cli(&server).run(command).stderr);
    }
}

#[test]
fn refuses_a_data_directory_with_outputs() {
    let mut server = start_with_limited_heater();
    server.terminate();

    let mut core = Server::in_dir(server.dir()).binary(core_binary());
    let error = core.try_start().unwrap_err();

    assert_contains(&error, "has the data of devices or services");
    assert_says_to_use_solder(&error);
    server.start();
    assert_contains(&server.cli().ok(["get", LIMIT_KEY]), "first/allowed");
}

#[test]
fn refuses_the_routes_and_tokens_of_extensions() {
    let server = core_server().started();

    assert_says_to_use_solder(&server.cli().fails("gpio list"));
    assert_says_to_use_solder(&server.cli().fails("service add web --check off"));
    assert_says_to_use_solder(&core_cli(&server).fails("access new phone --switch-devices"));
}

#[test]
fn shares_a_data_directory_that_has_only_keys() {
    let mut server = Server::new().binary(solder()).started();
    server.cli().ok("put greeting hello");
    server.terminate();

    let core = Server::in_dir(server.dir()).binary(core_binary()).started();

    assert_eq!(core_cli(&core).ok("get greeting --print-value-only"), "hello\n");
    assert_contains(&core_cli(&core).ok("status"), "Healthy");
}

#[test]
#[ignore = "slow"]
fn protects_the_devices_of_another_board() {
    let full = start_with_limited_heater();
    let core = start_invited(core_server(), "second", &full);
    let cli = core_cli(&core);
    cli.retry("put greeting hello");

    assert_says_to_use_solder(&cli.fails("put devices/first/heater/set on"));
    let put = json!({"request_put": {"key": b64(LIMIT_KEY.as_bytes()), "value": ""}});
    let nested = json!({"failure": [{"request_txn": {"success": [put]}}]});
    let error = core.client().call("/v3/kv/txn", &nested).unwrap_err();
    assert_says_to_use_solder(&format!("{error:?}"));
    assert_contains(&cli.run("status").stdout, "devices and services are not shown");

    // A token for a whole prefix may write its keys, but never an output's limit.
    let with_token = |name: &str, flags: &str| {
        let token = full.cli().json(format!("access new {name} {flags}").as_str());
        let (_, fragment) = token["url"].as_str().unwrap().split_once('#').unwrap();
        let (secret, _pin) = fragment.split_once('.').unwrap();
        core_cli(&core).env("SOLDER_USER", format!("{name}:{secret}"))
    };
    let limited = with_token("writer", "--prefix d");
    limited.retry("put door open");
    assert_says_to_use_solder(&limited.fails(["del", LIMIT_KEY]));
    assert_says_to_use_solder(&limited.fails("del d --prefix"));

    let switching = with_token("phone", "--switch-devices");
    limited.retry("put door closed");
    assert_says_to_use_solder(&switching.fails("get devices/first/heater"));

    // A revocation must always work. A new token could adopt the old token's waiting commands.
    assert_contains(&cli.fails("access revoke writer"), "the revoked token");
    limited.fails("put door open");
    assert_says_to_use_solder(&cli.fails("access new writer --prefix other/"));

    assert_contains(&cli.ok(["get", LIMIT_KEY]), "first/allowed");
}

#[test]
#[ignore = "slow"]
fn does_not_call_a_cluster_with_services_healthy() {
    let full = start_founder(Server::new().binary(solder()));
    full.cli().ok("service add web --check off");
    let core = start_invited(core_server(), "second", &full);

    until("the status warns", || {
        core_cli(&core).run("status").stdout.contains("status-incomplete")
    });
}

#[test]
#[ignore = "slow"]
fn warns_about_the_outputs_of_a_removed_board() {
    let full = start_with_limited_heater();
    let core = start_invited(core_server(), "second", &full);
    core_cli(&core).retry("put greeting hello");

    let output = core_cli(&full).run("member remove second");

    assert_contains(&output.stderr, "cannot tell whether any outputs were on");
}
