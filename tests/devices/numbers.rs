//! Tests virtual numbers on real servers. The board `m0` has the *set points* `target` and `damp`,
//! and the *reading* `temp`, which has a `max-age`.

use serde_json::{Value, json};
use test_support::http::{Connection, Response};
use test_support::{Cluster, assert_contains, require, wait};

use super::commands::without_delay_note;
use super::fixture::reload::ReloadFixture;
use super::fixture::{
    cut_power, read_key, set_config, wait_for_key, wait_for_state, wait_until_equal,
};
use super::full_store::fill_store;
use super::gateway::interfaces::read_csrf_header;
use super::mqtt::mock_broker::MockBroker;

const DEVICES: &str = "
gpio = 'simulated'
[devices]
target = { virtual = true, min = -30, max = 30, step = 0.5, unit = '°C', initial = 20 }
damp = { virtual = true, min = 0, max = 100, unit = '%' }
temp = { virtual = true, min = -40, max = 60, unit = '°C', max-age = '1h' }
heater = { line = 'GPIO17', direction = 'output' }
frost = { virtual = true }
";

fn start(boards: &[&str], config: &str) -> Cluster {
    require::solder();
    let mut cluster = Cluster::named(boards);
    cluster.flags.push("--quota-backend-bytes=1000000".to_owned());
    set_config(cluster.server_mut(0), config);

    let cluster = cluster.bootstrap();
    wait_for_state(&cluster, "m0/target", "20");
    for member in cluster.all() {
        cluster.cli(member).retry("gpio get m0/target");
    }
    cluster
}

fn http(cluster: &Cluster, member: usize, method: &str, path: &str, body: &str) -> Response {
    let mut connection = Connection::open(cluster.address(member)).unwrap();
    connection.send(method, path, &["Content-Type: application/json"], body.as_bytes())
}

/// Returns a device as its own board sees it.
fn device(cluster: &Cluster, name: &str) -> Value {
    http(cluster, 0, "GET", "/devices?local", "").ok_json()["devices"][format!("m0/{name}")].take()
}

fn state(cluster: &Cluster, name: &str) -> String {
    device(cluster, name)["state"].as_str().unwrap_or_default().to_owned()
}

fn restart_after_power_cut(cluster: &mut Cluster) {
    cut_power(cluster.server_mut(0));
    cluster.spawn(0);
    cluster.cli(0).retry("gpio get m0/target");
}

#[test]
fn every_interface_sets_a_number_from_any_board() {
    let cluster = start(&["m0", "m1"], DEVICES);
    for member in cluster.all() {
        check_cli(&cluster, member);
        check_http(&cluster, member);
        check_rejections(&cluster, member);
    }

    for (text, expected) in [("1", "1"), ("60%", "60"), ("0\n", "0")] {
        cluster.put(1, "devices/m0/damp/set", text);
        wait_for_state(&cluster, "m0/damp", expected);
    }

    let metrics = http(&cluster, 0, "GET", "/metrics", "");
    assert_contains(metrics.text(), r#"solder_device_value{board="m0",device="damp",unit="%"} 0"#);
    assert!(!metrics.text().contains(r#"solder_device_state{board="m0",device="damp""#));
    assert_contains(&cluster.cli(1).ok("gpio list"), "solder: -30 to 30 °C");

    // Zero is no safe level, so only the number's own board can set it while the store is full.
    fill_store(&cluster);
    assert_contains(&cluster.cli(1).fails("gpio set m0/target 0"), "space");
    assert_contains(&cluster.cli(1).fails("put devices/m0/target/set 0"), "space");
    assert_contains(&cluster.cli(0).ok("gpio set m0/target 0"), "m0/target is 0 °C");
}

fn check_cli(cluster: &Cluster, member: usize) {
    let cli = cluster.cli(member);
    for (text, expected) in
        [("-18", "-18"), ("0", "0"), ("1", "1"), ("21,5", "21.5"), ("22°C", "22"), ("-3 C", "-3")]
    {
        let stdout = cli.ok(format!("gpio set m0/target {text}"));
        assert_eq!(without_delay_note(&stdout), format!("m0/target is {expected} °C\n"));
        assert_eq!(state(cluster, "target"), expected);
    }

    assert_eq!(cli.json("gpio set m0/damp 60%")["value"], 60.0);
    cli.ok("gpio set m0/target m0/temp -2,5°C -w json");
    assert_eq!([state(cluster, "target"), state(cluster, "temp")], ["-2.5", "-2.5"]);
}

fn check_http(cluster: &Cluster, member: usize) {
    for (body, expected) in [("19.25\r\n", "19.25"), ("\"0\"", "0"), ("1e1", "10")] {
        let response = http(cluster, member, "PUT", "/devices/m0/temp", body).ok_json();
        assert_eq!(response["state"], expected);
    }

    let csrf_header = read_csrf_header(cluster.address(member));
    let headers = ["Content-Type: application/json", &csrf_header];
    let mut web_ui = Connection::open(cluster.address(member)).unwrap();
    for value in ["0", "17.5"] {
        let request = json!({"board": "m0", "name": "target", "value": value}).to_string();
        assert_eq!(
            web_ui.send("POST", "/page/device", &headers, request.as_bytes()).ok_json(),
            json!({})
        );
        assert_eq!(state(cluster, "target"), value);
    }
}

fn check_rejections(cluster: &Cluster, member: usize) {
    let cli = cluster.cli(member);
    let before = state(cluster, "target");
    for text in ["30.1", "on", "off", "toggle", "nan", "20°F", "20%", "1 --for 1h", "0 --keep"] {
        let stderr = cli.fails(format!("gpio set m0/target {text}"));
        assert_contains(&stderr, "a number from -30 to 30");
    }
    assert_eq!(state(cluster, "target"), before);
    assert!(device(cluster, "target")["reason"].is_null());

    assert_contains(&cli.fails("gpio set m0/heater 21.5"), "not a valid level");
}

#[test]
fn only_a_set_point_waits_for_its_board() {
    let mut cluster = start(&["m0", "m1", "m2"], DEVICES);
    let cli = cluster.cli(1);
    cli.ok("gpio set m0/temp 15");
    cluster.stop(0);
    cli.wait_for("gpio list", |list| list.contains("m0 is offline"));

    assert_contains(&cli.fails("gpio set m0/target 25"), "offline");
    assert_eq!(cli.json("gpio set m0/target 0 --when-back")["pending"], true);
    assert_contains(&cli.fails("gpio set m0/target 99 --when-back"), "not 99");
    assert_contains(&cli.fails("gpio set m0/temp 16 --when-back"), "cannot wait");
    cli.ok("put devices/m0/temp/set 17");

    cluster.spawn(0);
    wait_for_state(&cluster, "m0/target", "0");
    assert_eq!(state(&cluster, "temp"), "unknown");
}

#[test]
fn a_board_without_a_quorum_keeps_its_set_point() {
    let mut cluster = start(&["m0", "m1"], DEVICES);
    cluster.cli(0).ok("gpio set m0/temp 15");
    cluster.kill(1);
    assert_contains(&cluster.cli(0).ok("gpio set m0/target 23"), "Applied locally");

    restart_after_power_cut(&mut cluster);
    assert_eq!([state(&cluster, "target"), state(&cluster, "temp")], ["23", "unknown"]);
    assert_eq!(http(&cluster, 0, "PUT", "/kv/devices/m0/target/set", "0").status, 202);

    cluster.spawn(1);
    wait_for_state(&cluster, "m0/target", "0");
    wait_for_key(&cluster, "devices/m0/target/set", "0.0");
}

#[test]
fn a_reload_keeps_a_set_point_that_is_still_in_range() {
    let mut board = ReloadFixture::start(DEVICES);
    board.switch_on("frost");
    board.cli.ok("gpio set m0/target m0/temp 25");

    board.reload(&DEVICES.replace("max = 30", "max = 22"));
    assert_contains(&board.cli.fails("gpio get m0/target"), "outside its range");

    // A value that was rejected must not apply once the range includes it. Only a mirror can store it.
    assert_contains(&board.cli.fails("put devices/m0/damp/set 150"), "0 to 100");
    board.cli.clone().stdin("\nput devices/m0/damp/set 150\nput solder/mirror/x y\n\n\n").ok("txn");
    wait::until("the board responds", || {
        !read_key(&board.cluster, "devices/m0/damp/reason").is_empty()
    });
    board.reload(
        &DEVICES.replace("max = 100", "max = 200").replace("true }", "true, alert = true }"),
    );

    let states = ["target", "damp", "temp", "frost"].map(|name| state(&board.cluster, name));
    assert_eq!(states, ["25", "unknown", "25", "on"]);
    assert_eq!(device(&board.cluster, "frost")["alert"], true);

    restart_after_power_cut(&mut board.cluster);
    assert_eq!(state(&board.cluster, "target"), "25");
}

#[test]
fn a_reading_drives_a_rule_until_it_expires() {
    let cluster = start(&["m0"], &DEVICES.replace("1h", "1s"));
    cluster.put(0, "devices/m0/heater/rule/day", "while m0/temp below m0/target");

    wait_until_equal("the heater", "on", || {
        http(&cluster, 0, "PUT", "/devices/m0/temp", "15").ok_json();
        state(&cluster, "heater")
    });

    wait_until_equal("the heater", "off", || state(&cluster, "heater"));
    assert_contains(&cluster.cli(0).fails("gpio get m0/temp"), "max-age");
}

#[test]
fn home_assistant_gets_a_number_or_a_sensor() {
    let broker = MockBroker::start();
    broker.publish_retained("solder/m0/temp/set", "15");
    let cluster = start(&["m0"], &format!("mqtt = '{}'\n{DEVICES}", broker.url()));
    cluster.put(0, "devices/m0/heater/rule/day", "while m0/temp below m0/target");

    let component = |name: &str| {
        broker.retained_json("homeassistant/device/solder-m0/config")["components"][name].clone()
    };
    wait::until("the rule adds a button", || component("heater-auto")["payload_press"] == "auto");

    let target = component("target");
    assert_eq!(target["platform"], "number");
    assert_eq!(json!([target["min"], target["max"], target["step"]]), json!([-30.0, 30.0, 0.5]));
    assert_eq!(target["unit_of_measurement"], "°C");
    assert_eq!(target["command_topic"], "solder/m0/target/set");
    assert!(target["state_class"].is_null());
    assert_eq!(component("temp")["platform"], "sensor");
    assert!(component("temp")["command_topic"].is_null());

    // A set point without a value can be set. The retained reading has an unknown age.
    broker.wait_for_retained("solder/m0/damp/availability", "online");
    broker.wait_for_retained("solder/m0/temp/availability", "offline");

    for (name, value) in [("damp", "0"), ("damp", "1"), ("target", "21.5"), ("temp", "-4")] {
        broker.publish(&format!("solder/m0/{name}/set"), value);
        broker.wait_for_retained(&format!("solder/m0/{name}"), value);
    }
    broker.wait_for_retained("solder/m0/heater", "on");
}
