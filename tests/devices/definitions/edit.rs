//! `solder gpio edit`, and the question that `gpio add --replace` asks. `gpio_add` describes the
//! fixture.

use serde_json::json;
use test_support::server::free_address;
use test_support::{Service, assert_contains, assert_fields, golden};

const BASE_CONFIG: &str =
    "listen-peer-urls = 'http://127.0.0.1:0'\nname = 'kitchen'\ngpio = 'simulated'\n";

/// The pump is an output only because of `longest-on`.
const DEVICES: &str = "
# In the cellar.
[devices.pump]
line = 'GPIO17'
active-low = true  # a cheap relay
longest-on = '10m' # the tank is small

[devices.button]
line = 'GPIO27'

[devices.lamp]
line = 'GPIO22'
direction = 'output'

[devices]
fan = { line = 'GPIO5', failsafe = 'off' }
";

fn start() -> Service {
    Service::with_config(&format!("{BASE_CONFIG}{DEVICES}"))
}

/// Runs a command on a terminal, answers its question, and returns all that it has printed.
fn answer(service: &Service, command: &str, reply: &str) -> String {
    let mut process = service.cli().wrapper("setsid --ctty").spawn_on_terminal(command);
    process.wait_for_stdout(|screen| screen.contains("[y/N]"));
    process.write(reply);
    process.wait().stdout
}

#[test]
fn changes_one_setting_and_keeps_the_rest_of_the_file() {
    let service = start();
    let cli = service.cli();
    let before = service.read("solder.toml");

    golden::assert_message("result", &cli.ok("gpio edit Pump --longest-on 15m"));

    assert_eq!(service.read("solder.toml"), before.replace("'10m'", "\"15m\""));
    let repeated = cli.json("gpio edit kitchen/pump --longest-on 15m --unset rest");
    assert_fields(&repeated, &json!({"changed": false, "changes": [], "active_low": true}));
    assert_eq!(service.start_count(), 1);
}

#[test]
#[ignore = "slow"]
fn an_output_stays_an_output_without_its_last_setting_for_outputs() {
    let service = start();
    service.cli().retry("gpio set kitchen/pump on");

    let output = service.cli().run("gpio edit pump --unset longest_on");

    assert_contains(&output.stderr, "pump is on. This change first switches it off");
    assert_contains(&output.stdout, "direction: output (was not set)");
    service.cli().wait_for("gpio get kitchen/pump", |state| state == "off\n");
    assert_contains(&service.read("solder.toml"), "direction = \"output\"");
    assert_eq!(service.cli().json("gpio get kitchen/pump")["kind"], "output");
}

#[test]
#[ignore = "slow"]
fn a_rejected_edit_changes_nothing() {
    let service = start();
    let before = service.read("solder.toml");
    service.fail_next_start();

    for flags in [
        "pump",
        "pump --longest-on soon",
        "pump --unset longest",
        "pump --rest 1m --unset rest",
        "pump --line GPIO22",
        "button --longest-on 1m",
        "lamp --unset direction",
        "fan --longest-on 1m",
        "heater --longest-on 1m",
        // Only this edit is valid, and its reload fails.
        "pump --longest-on 1m",
    ] {
        let output = service.cli().run(format!("gpio edit {flags}"));
        assert!(!output.is_success(), "{output:?}");
        golden::assert_message(flags, &output.stderr);
        assert_eq!(service.read("solder.toml"), before, "{flags}");
    }
}

#[test]
fn repairs_an_invalid_device_without_guessing_its_direction() {
    let pump = "[devices.pump]\nline = GPIO17\nlongst-on = 10m\n";
    let service = Service::stopped(free_address(), &format!("{BASE_CONFIG}{pump}"));
    let cli = service.cli();

    assert_contains(&cli.fails("gpio edit pump --unset longst-on"), "--output");
    cli.ok("gpio edit pump --unset longst-on --output");

    assert!(service.read("solder.toml").ends_with("line = GPIO17\ndirection = \"output\"\n"));
}

#[test]
#[ignore = "slow"]
fn asks_before_the_safe_level_switches_an_output_on() {
    let service = start();
    let cli = service.cli();
    cli.ok("gpio add vent --line GPIO6 --failsafe on");
    cli.retry("gpio set kitchen/vent off");

    assert_contains(&answer(&service, "gpio edit vent --min-on 1m", "n\n"), "switches it on");

    assert_eq!(cli.ok("gpio get kitchen/vent"), "off\n");
    assert!(!service.read("conf.d/vent.toml").contains("min-on"));
}

#[test]
#[ignore = "slow"]
fn replace_asks_before_it_inverts_an_output_or_drops_a_safety_setting() {
    let service = start();
    service.cli().ok("gpio add valve --line GPIO6 --active-low --longest-on 5m");
    let before = service.read("conf.d/valve.toml");

    for (flags, warning) in [
        ("--longest-on 9m", "drops `active-low`"),
        ("--active-low=false --longest-on 9m", "drops `active-low`"),
        ("--active-low --output", "drops the safety setting `longest-on = \"5m\"`"),
        ("--active-low", "turns the output into an input"),
    ] {
        let command = format!("gpio add valve --replace --line GPIO6 {flags}");
        assert_contains(&answer(&service, &command, "\n"), warning);
        assert_eq!(service.read("conf.d/valve.toml"), before);
    }

    answer(&service, "gpio add valve --replace --line GPIO6 --output", "y\n");
    assert!(!service.read("conf.d/valve.toml").contains("active-low"));

    // A script is not asked.
    let output = service.cli().run("gpio add valve --replace --line GPIO6 --output --active-low");
    assert!(output.is_success(), "{output:?}");
    assert_contains(&output.stderr, "adds `active-low`");
}

#[test]
fn refuses_a_voltage_as_the_level_of_an_active_low_output() {
    let vent = "[devices.vent]\nline = 'GPIO6'\ninitial = 'high'\n";
    let service = Service::stopped(free_address(), &format!("{BASE_CONFIG}{vent}{DEVICES}"));
    let before = service.read("solder.toml");

    for command in [
        "edit pump --failsafe high",
        "edit pump --initial LOW",
        "edit vent --active-low",
        "add led --led ACT --active-low --initial high",
    ] {
        assert_contains(&service.cli().fails(format!("gpio {command}")), "ambiguous");
        assert_eq!(service.read("solder.toml"), before, "{command}");
    }
    service.cli().ok("gpio edit lamp --failsafe high");
}

#[test]
fn a_field_of_another_tool_is_refused_with_the_right_spelling() {
    let door = "mqtt = 'mqtt://127.0.0.1:1'\n[devices.door]\nvirtual = true\ntopic = 't'\n";
    let service = Service::stopped(free_address(), &format!("{BASE_CONFIG}{door}"));
    let fix = r#"write field = "contact""#;

    assert_contains(&service.cli().fails("gpio edit door --field value_json.contact"), fix);

    service.write("solder.toml", &format!("{BASE_CONFIG}{door}field = '$.contact'\n"));
    let file = service.path("solder.toml");
    assert_contains(&service.cli().fails(format!("check-config {}", file.display())), fix);
}

#[test]
#[ignore = "slow"]
fn asks_before_it_changes_what_the_numbers_in_rules_and_limits_mean() {
    let service = start();
    let cli = service.cli();
    service.write("outside", "-10");
    let sensor = format!("--sensor {}", service.path("outside").display());
    cli.ok(format!("gpio add outside {sensor} --unit °C"));
    cli.retry(
        "gpio limit kitchen/pump --while 'kitchen/outside > 2°C' --while 'kitchen/button off'",
    );
    cli.ok("put devices/shed/heater/rule/frost 'on while kitchen/outside below 5'");
    let before = service.read("conf.d/outside.toml");

    for command in [
        "edit outside --scale 1.8".to_owned(),
        "edit outside --offset 32".to_owned(),
        format!("add outside --replace {sensor} --unit °C --scale 10"),
    ] {
        let screen = answer(&service, &format!("gpio {command}"), "n\n");
        assert_contains(&screen, "kitchen/pump, limit: while kitchen/outside is above 2");
        assert_contains(&screen, "shed/heater, rule frost");
        assert_eq!(service.read("conf.d/outside.toml"), before, "{command}");
    }
    assert_contains(&answer(&service, "gpio edit button --active-low", "n\n"), "kitchen/pump");

    assert_eq!(cli.run("gpio edit outside --unit C --interval 2s").stderr, "");
    let script = cli.run("gpio edit outside --offset 1");
    assert!(script.is_success() && script.stderr.contains("kitchen/pump"), "{script:?}");

    // The conditions notice a new unit themselves.
    assert_eq!(cli.run("gpio edit outside --unit °F --scale 1.8 --offset 32").stderr, "");
    cli.wait_for("gpio limit kitchen/pump", |text| {
        text.contains("tripped: a limit needs kitchen/outside above 2, in C")
    });
}
