//! `Client::device` of the crate `solder-client`, and the example `button_and_lamp`.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;
use smol::block_on;
use solder_base::signal::within;
use solder_client::{
    Client, DeviceEvent, DeviceEvents, DeviceHealth, DeviceKind, DeviceValue, Error,
};
use test_support::wait::TIMEOUT;
use test_support::{Cli, Cluster};

use super::fixture::server::{DeviceServer, NOON};
use super::fixture::{set_config, wait_for_lines};
use crate::api::rust_client::examples::{is_example_process, spawn_example};
use crate::cli::mock_server::{MockServer, Reply};

const DEVICES: &str = r#"
gpio = 'simulated'
[devices]
lamp = { line = 'GPIO17', direction = 'output' }
button = { line = 'GPIO4', direction = 'input' }
door = { line = 'GPIO6', direction = 'output', pulse = '50ms' }
dimmer = { pwm = 'pwmchip0:0' }
target = { virtual = true, min = -30, max = 30, unit = '°C' }
'Küche 50%?#' = { virtual = true }
"#;

mod example {
    include!("../../examples/button_and_lamp.rs");

    pub(super) fn start() {
        main().unwrap();
    }
}

fn connect(address: SocketAddr) -> Client {
    block_on(Client::connect(address.to_string())).unwrap()
}

fn start_board() -> (DeviceServer, Client) {
    let board = DeviceServer::start("hall", DEVICES, NOON);
    let client = connect(board.server.address());
    (board, client)
}

/// Starts three boards, of which `m0` has the devices and `m1` is the leader.
fn start_cluster() -> Cluster {
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    set_config(cluster.server_mut(0), DEVICES);

    let cluster = cluster.bootstrap();
    cluster.move_leader_to(1);
    wait_for_lines(&cluster, &["m0"]);
    cluster
}

/// Creates a token with these flags, and returns a client that presents it.
fn connect_with_token(board: &DeviceServer, name: &str, flags: &str) -> Client {
    let token = board.server.path(name);
    let ca = board.server.path(&format!("{name}.crt"));
    let files = format!("--token-file {} --ca-file {}", token.display(), ca.display());
    board.cli.ok(format!("access new {name} {flags} {files}"));

    let builder = Client::builder().token_file(token).ca_file(ca);
    block_on(builder.connect(board.server.address().to_string())).unwrap()
}

#[track_caller]
fn next_event(events: &mut DeviceEvents) -> DeviceEvent {
    block_on(within(TIMEOUT, events.next())).expect("an event").unwrap()
}

/// Returns how many presses come before the next state with this value.
#[track_caller]
fn presses_until(events: &mut DeviceEvents, value: Option<DeviceValue>) -> usize {
    let mut presses = 0;
    loop {
        match next_event(events) {
            DeviceEvent::State(state) if state.value == value => return presses,
            DeviceEvent::Pressed => presses += 1,
            _ => {}
        }
    }
}

/// Holds a released button down and releases it. Asserts that this is the only press since the last
/// event.
#[track_caller]
fn assert_one_press(cli: &Cli, button: &str, events: &mut DeviceEvents) {
    cli.retry(format!("put devices/{button}/press on"));
    let mut presses = presses_until(events, Some(DeviceValue::On));

    cli.retry(format!("put devices/{button}/press off"));
    presses += presses_until(events, Some(DeviceValue::Off));
    assert_eq!(presses, 1);
}

fn compact(cli: &Cli) {
    cli.retry("put filler 1");
    let response = cli.json("put filler 2");
    cli.ok(format!("compaction {}", response["header"]["revision"]));
}

#[test]
fn commands_return_once_the_device_has_the_state() {
    let (_board, client) = start_board();
    let shown = |name: &str| block_on(client.device(name).state()).unwrap().to_string();
    let lamp = client.device("hall/lamp");

    block_on(lamp.on()).unwrap();
    assert_eq!(shown("hall/lamp"), "on");
    assert_eq!(block_on(lamp.toggle()), Ok(false));
    block_on(lamp.on_for(Duration::from_secs(3600))).unwrap();
    assert_eq!(shown("hall/lamp"), "on");
    block_on(lamp.off_for(Duration::from_millis(50))).unwrap();
    block_on(lamp.off()).unwrap();
    block_on(lamp.auto()).unwrap();
    block_on(client.device("hall/door").pulse()).unwrap();

    block_on(client.device("hall/dimmer").set_percent(37.5)).unwrap();
    assert_eq!(shown("hall/dimmer"), "37.5%");

    assert_eq!(shown("hall/target"), "unknown");
    block_on(client.device("hall/target").set_number(-2.5)).unwrap();
    assert_eq!(shown("hall/target"), "-2.5 °C");

    block_on(client.device("hall/Küche 50%?#").on()).unwrap();
    let devices = block_on(client.devices()).unwrap();
    assert_eq!(devices["hall/Küche 50%?#"].is_on(), Some(true));
    assert_eq!(devices["hall/button"].kind, DeviceKind::Input);
    assert_eq!(devices["hall/target"].number(), Some(-2.5));
}

#[test]
fn each_reason_for_a_failure_has_its_own_error() {
    let (board, client) = start_board();
    let lamp = client.device("hall/lamp");

    for name in ["hall/lump", "attic/lamp", "lamp", "", "hall/lamp?command=on"] {
        let device = client.device(name);
        for result in [block_on(device.on()), block_on(device.follow().next()).map(drop)] {
            assert!(matches!(result, Err(Error::NoSuchDevice(_))), "{name}: {result:?}");
        }
    }

    for result in [
        block_on(client.device("hall/button").on()),
        block_on(client.device("hall/target").set_number(31.0)),
        block_on(lamp.set_number(1.0)),
        block_on(lamp.set_percent(f64::NAN)),
        block_on(lamp.on_for(Duration::ZERO)),
    ] {
        assert!(matches!(result, Err(Error::CommandFailed(_))), "{result:?}");
    }

    board.cli.ok("gpio limit hall/lamp --while 'hall/button on'");
    let result = block_on(lamp.on());
    assert!(matches!(result, Err(Error::BlockedByLimit(_))), "{result:?}");
}

#[test]
fn a_command_with_an_unknown_outcome_is_not_repeated() {
    let timeout = json!({ "code": 14, "message": "etcdserver: request timed out" });
    let no_leader = json!({ "code": 14, "message": "etcdserver: no leader" });
    let ticket = Reply::ok(json!({ "ticket": "1.1.1" }));
    let replies = [Reply::error(503, no_leader), Reply::error(503, timeout)];
    let server = MockServer::with_replies(replies.map(|reply| [ticket.clone(), reply]).concat());
    let endpoint = server.address.to_string().parse().unwrap();
    let client = Client::new(solder_client::client::Options::new(vec![endpoint]));

    let result = block_on(client.device("hall/lamp").toggle());

    assert!(matches!(result, Err(Error::OutcomeUnknown(_))), "{result:?}");
    assert_eq!(server.requests().len(), 4);
}

#[test]
#[ignore = "slow"]
fn works_with_tokens_for_one_device_and_for_switching() {
    let (board, _) = start_board();
    let guest = connect_with_token(&board, "guest", "--device hall/lamp");
    let anna = connect_with_token(&board, "anna", "--switch-devices");
    let reader = connect_with_token(&board, "reader", "--read-only");

    let mut lamp = guest.device("hall/lamp").follow();
    presses_until(&mut lamp, Some(DeviceValue::Off));
    block_on(anna.device("hall/lamp").on()).unwrap();
    assert_eq!(presses_until(&mut lamp, Some(DeviceValue::On)), 0);
    block_on(guest.device("hall/lamp").off()).unwrap();
    assert_eq!(presses_until(&mut lamp, Some(DeviceValue::Off)), 0);

    let mut button = anna.device("Hall/BUTTON").follow();
    presses_until(&mut button, Some(DeviceValue::Off));
    assert_one_press(&board.cli, "hall/button", &mut button);

    assert_eq!(Vec::from_iter(block_on(guest.devices()).unwrap().into_keys()), ["hall/lamp"]);
    assert!(block_on(reader.device("hall/lamp").on()).unwrap_err().is_denied());

    board.cli.ok("access revoke guest");
    assert!(block_on(within(TIMEOUT, lamp.next())).unwrap().unwrap_err().is_denied());
}

#[test]
#[ignore = "slow"]
fn following_reports_each_press_once_across_a_compaction_and_a_restart() {
    let (mut board, client) = start_board();
    board.cli.ok("gpio press hall/button");
    board.wait_for_state("hall/button", "off");

    let mut events = client.device("hall/button").follow();
    assert_eq!(presses_until(&mut events, Some(DeviceValue::Off)), 0);
    assert_one_press(&board.cli, "hall/button", &mut events);

    // The watch cannot resume, so the follower misses the first report after the restart.
    compact(&board.cli);
    board.server.kill();
    board.server.start();
    board.wait_for_state("hall/button", "off");
    assert_one_press(&board.cli, "hall/button", &mut events);
}

#[test]
#[ignore = "slow"]
fn commands_and_presses_survive_the_loss_of_the_leader() {
    let mut cluster = start_cluster();
    let client = connect(cluster.address(1));
    let mut events = client.device("m0/button").follow();
    presses_until(&mut events, Some(DeviceValue::Off));

    // A command that is forwarded to the dead leader would have an unknown outcome.
    cluster.kill(1);
    cluster.leader_among(&[0, 2]);
    block_on(client.device("m0/lamp").on()).unwrap();
    assert_one_press(&cluster.cli(0), "m0/button", &mut events);
}

#[test]
#[ignore = "slow"]
fn the_devices_of_an_offline_board_have_no_value_until_it_is_back() {
    let mut cluster = start_cluster();
    let client = connect(cluster.address(1));
    let mut events = client.device("m0/button").follow();
    presses_until(&mut events, Some(DeviceValue::Off));

    cluster.kill(0);
    assert_eq!(presses_until(&mut events, None), 0);
    let state = block_on(client.device("m0/button").state()).unwrap();
    assert_eq!((state.value, state.health), (None, DeviceHealth::Offline));
    let result = block_on(client.device("m0/lamp").on());
    assert!(matches!(result, Err(Error::BoardOffline(_))), "{result:?}");

    cluster.spawn(0);
    assert_eq!(presses_until(&mut events, Some(DeviceValue::Off)), 0);
    assert_one_press(&cluster.cli(1), "m0/button", &mut events);
}

#[test]
#[ignore = "slow"]
fn a_follower_that_loses_its_only_board_reports_the_device_as_offline() {
    let (mut board, client) = start_board();
    let mut events = client.device("hall/button").follow();
    presses_until(&mut events, Some(DeviceValue::Off));

    board.server.kill();
    assert_eq!(presses_until(&mut events, None), 0);

    // This press happens while the follower is disconnected, so it must not be replayed.
    board.server.start();
    board.cli.retry("gpio press hall/button");
    board.wait_for_state("hall/button", "off");

    assert_eq!(presses_until(&mut events, Some(DeviceValue::Off)), 0);
    assert_one_press(&board.cli, "hall/button", &mut events);
}

#[test]
#[ignore = "slow"]
fn the_example_toggles_the_lamp_at_each_press() {
    if is_example_process() {
        return example::start();
    }
    let (board, _) = start_board();
    let process = spawn_example(&format!("{} hall/button hall/lamp", board.server.address()));
    process.wait_for_stdout(|output| output.ends_with("the button is off\n"));

    for level in ["on", "off"] {
        board.cli.ok("gpio press hall/button");
        process.wait_for_stdout(|output| output.contains(&format!("the lamp is {level}\n")));
        assert_eq!(board.cli.ok("gpio get hall/lamp").trim(), level);
    }
}
