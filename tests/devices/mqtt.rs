//! Devices at an MQTT broker. The test is the broker.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;
use std::{fs, thread};

use rustls::{ServerConnection, StreamOwned};
use serde_json::Value;
use solder_base::tls::{self, Clock};
use test_support::certificates::certify;
use test_support::cluster::Cluster;
use test_support::http::{Connection, RESPONSE_TIMEOUT};
use test_support::program::skip_on_etcd;
use test_support::wait::until;

use super::commands::{is, lists, value};
use super::full_store;
use crate::devices::legacy::{ok, run_at};

const CONNECT: u8 = 1;
const PUBLISH: u8 = 3;
const SUBSCRIBE: u8 = 8;
const UNSUBSCRIBE: u8 = 10;
const PING: u8 = 12;
const DISCONNECT: u8 = 14;

/// The next packet: its first byte, and what follows its length.
fn packet(stream: &mut impl Read) -> Option<(u8, Vec<u8>)> {
    let mut byte = || {
        let mut byte = [0];
        stream.read_exact(&mut byte).ok().map(|()| byte[0])
    };
    let kind = byte()?;
    let (mut length, mut shift) = (0, 0);
    loop {
        let part = byte()?;
        length |= usize::from(part & 0x7f) << shift;
        shift += 7;
        if part < 0x80 {
            break;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).ok()?;
    Some((kind, body))
}

/// What each broker answers.
fn answer(kind: u8, body: &[u8]) -> Vec<u8> {
    match kind >> 4 {
        CONNECT => vec![0x20, 2, 0, 0],
        SUBSCRIBE => {
            let filters = texts(&body[2..], 1).len();
            [&[0x90, 2 + filters as u8, body[0], body[1]], &vec![0; filters][..]].concat()
        }
        UNSUBSCRIBE => vec![0xb0, 2, body[0], body[1]],
        PING => vec![0xd0, 0],
        _ => Vec::new(),
    }
}

/// Texts with their lengths before them, each followed by this many other bytes.
fn texts(mut bytes: &[u8], others: usize) -> Vec<String> {
    let mut texts = Vec::new();
    while let [high, low, rest @ ..] = bytes {
        let (text, rest) = rest.split_at(usize::from(*high) << 8 | usize::from(*low));
        texts.push(String::from_utf8_lossy(text).into_owned());
        bytes = rest.get(others..).unwrap_or_default();
    }
    texts
}

fn publish(topic: &str, text: &[u8], is_retained: bool) -> Vec<u8> {
    let mut length = 2 + topic.len() + text.len();
    let mut packet = vec![PUBLISH << 4 | u8::from(is_retained)];
    while length > 0x7f {
        packet.push(length as u8 | 0x80);
        length >>= 7;
    }
    packet.push(length as u8);
    packet.extend((topic.len() as u16).to_be_bytes());
    [&packet, topic.as_bytes(), text].concat()
}

fn matches(filter: &str, topic: &str) -> bool {
    let (filter, topic) = (filter.split('/'), topic.split('/'));
    filter.clone().count() == topic.clone().count()
        && filter.zip(topic).all(|(filter, level)| filter == "+" || filter == level)
}

#[derive(Default)]
struct State {
    retained: BTreeMap<String, Vec<u8>>,
    clients: Vec<Client>,
    /// The client IDs of all connections of publishers.
    seen: Vec<String>,
    /// Empty: all clients may connect.
    password: String,
}

struct Client {
    id: String,
    /// Identifies the connection. The socket forgets its peer after a reset.
    address: SocketAddr,
    stream: TcpStream,
    filters: Vec<String>,
}

impl State {
    fn publish(&mut self, topic: &str, text: &[u8], is_retained: bool) {
        match text.is_empty() {
            _ if !is_retained => {}
            true => drop(self.retained.remove(topic)),
            false => drop(self.retained.insert(topic.to_owned(), text.to_owned())),
        }
        for client in &mut self.clients {
            if client.filters.iter().any(|filter| matches(filter, topic)) {
                let _ = client.stream.write_all(&publish(topic, text, false));
            }
        }
    }
}

#[derive(Clone)]
struct Broker {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Broker {
    fn start() -> Broker {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let broker =
            Broker { address: listener.local_addr().expect("an address"), state: Arc::default() };
        let accepting = broker.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let broker = accepting.clone();
                thread::spawn(move || broker.serve(stream));
            }
        });
        broker
    }

    fn serve(&self, mut stream: TcpStream) {
        let Ok(address) = stream.peer_addr() else { return };
        let Some((_, connect)) = packet(&mut stream) else { return };
        // After the protocol's name, its version, flags and the keep-alive: client id, topic and
        // text of the last will, user, password.
        let (texts, has_will) = (texts(&connect[10..], 0), connect[7] & 4 != 0);
        let (id, (will, login)) = (&texts[0], texts[1..].split_at(if has_will { 2 } else { 0 }));
        let is_right =
            |state: &State| state.password.is_empty() || login.last() == Some(&state.password);
        {
            let mut state = self.state.lock().expect("no panic");
            state.seen.extend(has_will.then(|| id.clone()));
            if !is_right(&state) {
                let _ = stream.write_all(&[0x20, 2, 0, 4]);
                return;
            }
            // A client ends the session of another one with its id.
            for other in state.clients.iter().filter(|client| client.id == *id) {
                let _ = other.stream.shutdown(std::net::Shutdown::Both);
            }
            let copy = stream.try_clone().expect("a socket");
            state.clients.push(Client {
                id: id.clone(),
                address,
                stream: copy,
                filters: Vec::new(),
            });
            let _ = stream.write_all(&answer(CONNECT << 4, &[]));
        }
        let mut is_lost = true;
        while let Some((kind, body)) = packet(&mut stream) {
            let mut state = self.state.lock().expect("no panic");
            let _ = stream.write_all(&answer(kind, &body));
            let is_own = |client: &&mut Client| client.address == address;
            match kind >> 4 {
                PUBLISH => {
                    let (topic, text) =
                        body[2..].split_at(usize::from(body[0]) << 8 | usize::from(body[1]));
                    state.publish(&String::from_utf8_lossy(topic), text, kind & 1 == 1);
                }
                SUBSCRIBE => {
                    let filters = self::texts(&body[2..], 1);
                    for (topic, text) in &state.retained {
                        if filters.iter().any(|filter| matches(filter, topic)) {
                            let _ = stream.write_all(&publish(topic, text, true));
                        }
                    }
                    state
                        .clients
                        .iter_mut()
                        .find(is_own)
                        .expect("it is connected")
                        .filters
                        .extend(filters);
                }
                UNSUBSCRIBE => {
                    let gone = self::texts(&body[2..], 0);
                    let client = state.clients.iter_mut().find(is_own).expect("it is connected");
                    client.filters.retain(|filter| !gone.contains(filter));
                }
                DISCONNECT => is_lost = false,
                _ => {}
            }
        }
        let mut state = self.state.lock().expect("no panic");
        state.clients.retain(|client| client.address != address);
        if is_lost && let [topic, text] = will {
            state.publish(topic, text.as_bytes(), true);
        }
    }

    fn publish(&self, topic: &str, text: &str, is_retained: bool) {
        self.state.lock().expect("no panic").publish(topic, text.as_bytes(), is_retained);
    }

    fn text(&self, topic: &str) -> String {
        let state = self.state.lock().expect("no panic");
        state
            .retained
            .get(topic)
            .map_or(String::new(), |text| String::from_utf8_lossy(text).into_owned())
    }

    fn keeps(&self, topic: &str, text: &str) {
        until(&format!("{topic} is {text:?} and not {:?}", self.text(topic)), || {
            self.text(topic) == text
        });
    }

    fn topics(&self, prefix: &str) -> usize {
        let state = self.state.lock().expect("no panic");
        state.retained.keys().filter(|topic| topic.starts_with(prefix)).count()
    }
}

fn publisher(cluster: &mut Cluster, place: usize, url: &str) {
    cluster.set_env(place, "SOLDER_GPIO", "simulated");
    cluster.set_env(place, "SOLDER_MQTT", url);
    cluster.stop(place);
    cluster.spawn(place);
}

#[test]
fn a_safe_command_is_obeyed_while_the_store_is_full() {
    if skip_on_etcd() {
        return;
    }
    let broker = Broker::start();
    let mut cluster = full_store::start_cluster();
    ok(&cluster, &["gpio", "set", "m0/pump", "on"]);
    publisher(&mut cluster, 2, &format!("mqtt://{}", broker.address));
    broker.keeps("solder/m0/pump", "on");

    full_store::fill(&cluster);
    broker.keeps("solder/m1/temp/availability", "offline");
    broker.publish("solder/m0/pump/set", "off", false);
    broker.keeps("solder/m0/pump", "off");
}

#[test]
fn the_auto_button_returns_an_output_to_its_rules() {
    if skip_on_etcd() {
        return;
    }
    let broker = Broker::start();
    let url = format!("mqtt://{}", broker.address);
    let mut cluster = Cluster::with_voters(1);
    publisher(&mut cluster, 0, &url);
    lists(&cluster, &["m0"]);
    ok(&cluster, &["gpio", "set", "m0/GPIO5", "m0/GPIO6", "on"]);
    ok(&cluster, &["gpio", "wire", "m0/GPIO5", "m0/GPIO6"]);

    let json = |topic| serde_json::from_str::<Value>(&broker.text(topic)).unwrap_or_default();
    let components = || json("homeassistant/device/solder-m0/config")["components"].clone();
    until("the button appears", || components()["GPIO6-auto"]["payload_press"] == "auto");
    assert_eq!(components()["GPIO6-auto"]["command_topic"], "solder/m0/GPIO6/set");
    assert!(components()["GPIO5-auto"].is_null());

    broker.publish("solder/m0/GPIO6/set", "off keep", false);
    broker.keeps("solder/m0/GPIO6", "off");
    let attributes = json("solder/m0/GPIO6/attributes");
    assert_eq!(attributes["decided_by"], "override");
    assert_eq!(attributes["until"], "the next command");

    broker.publish("solder/m0/GPIO6/set", "auto", false);
    broker.keeps("solder/m0/GPIO6", "on");

    // A new publisher must not confuse the identifiers of the button and the switch.
    let before = components();
    publisher(&mut cluster, 0, &url);
    broker.keeps("solder/bridge", "online");
    assert_eq!(components(), before);
}

#[test]
fn the_broker_is_corrected_and_its_commands_are_obeyed() {
    if skip_on_etcd() {
        return;
    }
    let broker = Broker::start();
    // What a board has published that is no more, and wrong states.
    let config = r#"{"availability": [{"topic": "solder/old/availability"}], "components": {"a": {"platform": "switch"}}}"#;
    for (topic, text) in [
        ("homeassistant/device/solder-old/config", config),
        ("homeassistant/device/other/config", config),
        ("solder/old/a", "on"),
        ("solder/old/a/availability", "online"),
        ("solder/old/availability", "online"),
        ("solder/m1/GPIO6", "on"),
        ("solder/m1/GPIO6/set", "on"),
        ("solder/m1/gone/availability", "online"),
    ] {
        broker.publish(topic, text, true);
    }
    let mut cluster = Cluster::with_voters(3);
    publisher(&mut cluster, 1, "");
    lists(&cluster, &["m1"]);
    ok(&cluster, &["gpio", "set", "m1/GPIO6", "off"]);
    publisher(&mut cluster, 0, &format!("mqtt://{}", broker.address));
    broker.keeps("solder/bridge", "online");
    broker.keeps("solder/m1/GPIO6", "off");
    broker.keeps("solder/m1/availability", "online");
    until("the old board is removed", || {
        broker.topics("solder/old") + broker.topics("homeassistant/device/solder-old") == 0
    });
    assert_eq!(broker.topics("solder/m1/gone"), 0);
    assert_eq!(broker.topics("homeassistant/device/other"), 1, "it is of another program");
    let config: Value = serde_json::from_str(&broker.text("homeassistant/device/solder-m1/config"))
        .expect("a config");
    assert_eq!(config["components"]["GPIO6"]["unique_id"], "solder-m1-GPIO6");
    assert_eq!(
        value(&cluster, "devices/m1/GPIO6"),
        "off",
        "a retained command is from another time"
    );
    // Names that a client has made up are no devices.
    let report = r#"{"state":"on","direction":"output","line":"GPIO9","set":0}"#;
    for key in ["m1/ghost", "ghost/lamp"] {
        ok(&cluster, &["put", &format!("devices/{key}/info"), report]);
        ok(&cluster, &["put", &format!("devices/{key}/set"), "on"]);
    }
    broker.publish("solder/m1/GPIO6/set", "on", false);
    is(&cluster, "devices/m1/GPIO6", "on");
    broker.keeps("solder/m1/GPIO6", "on");
    assert_eq!(broker.topics("solder/m1/ghost") + broker.topics("solder/ghost"), 0);
    assert!(!broker.text("homeassistant/device/solder-m1/config").contains("ghost"));

    // A second board stands by, and takes over when the publisher is lost.
    publisher(&mut cluster, 2, &format!("mqtt://{}", broker.address));
    cluster.wait_for_log(2, "stands by");
    let state = broker.state.lock().expect("no panic");
    let hears_commands =
        |client: &&Client| client.filters.iter().any(|filter| filter.ends_with("/set"));
    assert_eq!(state.clients.iter().filter(hears_commands).count(), 1);
    drop(state);
    cluster.kill(0);
    cluster.wait_for_log(2, "publishing devices to");
    broker.keeps("solder/bridge", "online");
    ok(&cluster, &["gpio", "set", "m1/GPIO6", "off"]);
    broker.keeps("solder/m1/GPIO6", "off");
}

#[test]
fn a_copy_of_a_running_board_publishes_under_a_prefix_of_its_own() {
    if skip_on_etcd() {
        return;
    }
    let broker = Broker::start();
    let url = format!("--mqtt=mqtt://{}", broker.address);
    let original = simulated_board(&[&url]);
    ok(&original, &["gpio", "set", "m0/GPIO6", "on"]);
    broker.keeps("solder/m0/GPIO6", "on");
    // The copy has the same mark, and a device of its own.
    let mut copy = simulated_board(&[]);
    ok(&copy, &["put", "mqtt/cluster", &format!("{} solder", broker.text("solder/cluster"))]);
    ok(&copy, &["gpio", "set", "m0/GPIO7", "on"]);
    publisher(&mut copy, 0, &format!("mqtt://{}", broker.address));
    until("the copy publishes", || broker.topics("homeassistant/device/solder_") == 1);
    assert_eq!(
        (broker.text("solder/m0/GPIO6"), broker.topics("solder/m0/GPIO7")),
        ("on".to_owned(), 0)
    );
}

/// The right of a client to open the door may have ended meanwhile.
#[test]
fn a_lock_obeys_no_other_machine_while_its_board_is_cut_off() {
    if skip_on_etcd() {
        return;
    }
    let broker = Broker::start();
    let mut cluster = Cluster::with_voters(3);
    let settings =
        "gpio = \"simulated\"\n[devices.lock]\nline = \"GPIO6\"\nwhen-cut-off = \"Wires-only\"\n";
    let file = cluster.dir(0).join("solder.toml");
    fs::write(&file, settings).expect("room");
    cluster.set_env(0, "SOLDER_CONFIG_FILE", file.to_str().expect("text"));
    publisher(&mut cluster, 0, &format!("mqtt://{}", broker.address));
    broker.keeps("solder/m0/lock", "off");
    broker.publish("solder/m0/lock/set", "on", false);
    broker.keeps("solder/m0/lock", "on");
    cluster.kill(1);
    cluster.kill(2);
    // A client on the board itself.
    until("the board has no quorum", || {
        let mut connection = Connection::open(cluster.address(0)).expect("a connection");
        let answer = connection.send("PUT", "/devices/m0/lock", &[], b"off");
        serde_json::from_str::<Value>(answer.text())
            .is_ok_and(|done| done["shared"] == false && done["quorum"] == false)
    });
    broker.keeps("solder/m0/lock", "off");
    broker.publish("solder/m0/lock/set", "on", false);
    until("the command is refused", || cluster.server(0).log().contains("`when-cut-off`"));
    assert_eq!(broker.text("solder/m0/lock"), "off");
    let (status, output, errors) = run_at(&cluster, 0..1, &["gpio", "set", "m0/lock", "on"]);
    assert!(status == 0 && output.contains("cut off"), "{status}: {output}{errors}");
    broker.keeps("solder/m0/lock", "on");
}

#[test]
fn clusters_at_one_broker_have_topics_of_their_own() {
    if skip_on_etcd() {
        return;
    }
    let broker = Broker::start();
    broker.state.lock().expect("no panic").password = "50% off".to_owned();
    let url = format!("--mqtt=mqtt://house:50%25%20off@{}", broker.address);
    let clusters = [0, 1].map(|_| simulated_board(&[&url]));
    let bridges = || {
        let state = broker.state.lock().expect("no panic");
        let topics = state.retained.iter().filter(|(topic, _)| topic.ends_with("/bridge"));
        topics
            .filter(|(_, text)| **text == b"online")
            .map(|(topic, _)| topic.clone())
            .collect::<Vec<_>>()
    };
    until("both publish", || bridges().len() == 2);
    clusters.iter().for_each(|cluster| drop(ok(cluster, &["gpio", "set", "m0/GPIO6", "on"])));
    assert_eq!(
        bridges().iter().filter(|topic| *topic == "solder/bridge").count(),
        1,
        "{:?}",
        bridges()
    );
    let configs = || {
        broker.topics("homeassistant/device/solder-") == 1
            && broker.topics("homeassistant/device/solder_") == 1
    };
    until("each has its config", configs);
    drop(clusters);
    let state = broker.state.lock().expect("no panic");
    let clients: std::collections::BTreeSet<&str> = state.seen.iter().map(String::as_str).collect();
    assert!(clients.len() >= 2, "{:?}", state.seen);
}

/// The broker's certificate is of a CA that only the settings name.
#[test]
fn devices_are_published_by_tls() {
    if skip_on_etcd() {
        return;
    }
    let folder = tempfile::TempDir::new().expect("a temporary directory");
    certify(folder.path(), vec!["127.0.0.1".to_owned()]);
    let file = |name: &str| folder.path().join(name);
    let shown = tls::ServerTlsSettings {
        chain: tls::read_certificates(&file("cert.pem")).expect("a certificate"),
        key: tls::read_private_key(&file("key.pem")).expect("a key"),
        client_authorities: Vec::new(),
        policy: Default::default(),
    };
    let config = shown.config(Clock(SystemTime::now)).expect("they fit");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address");
    let broker = thread::spawn(move || {
        // The board connects once to look for a publisher, and then again to publish.
        for socket in listener.incoming().take(2).flatten() {
            socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("a socket");
            let mut stream =
                StreamOwned::new(ServerConnection::new(config.clone()).expect("a session"), socket);
            while let Some((kind, body)) = packet(&mut stream) {
                assert!(kind >> 4 != CONNECT || body.ends_with(b"house\0\x06secret"), "{body:?}");
                stream.write_all(&answer(kind, &body)).expect("it listens");
                if body.ends_with(b"solder/bridgeonline") {
                    return;
                }
            }
        }
        panic!("the board has not published");
    });
    let url = format!("--mqtt=mqtts://house:secret@{address}");
    let ca = format!("--mqtt-ca={}", file("trusted-ca.pem").display());
    let _cluster = simulated_board(&[&url, &ca]);
    broker.join().expect("the board is published");
}

/// Free lines can be switched only after the board has published them.
fn simulated_board(flags: &[&str]) -> Cluster {
    let cluster = Cluster::single_member(&[&["--gpio=simulated"], flags].concat());
    until("its lines are published", || cluster.value(0, "devices/m0").is_some());
    cluster
}

#[test]
fn home_assistant_gets_classes_and_an_area() {
    if skip_on_etcd() {
        return;
    }
    let broker = Broker::start();
    let devices = [
        ("lamp", "pwm = 'pwmchip0:0'\nclass = 'Light'", r#"["light",null,null]"#),
        ("fan", "line = 'GPIO2'\ndirection = 'output'\nclass = 'fan'", r#"["fan",null,null]"#),
        ("plain", "line = 'GPIO3'\ndirection = 'output'", r#"["switch",null,null]"#),
        (
            "gate",
            "line = 'GPIO4'\nclass = 'garage door'",
            r#"["binary_sensor","garage_door",null]"#,
        ),
        ("air", "sensor = 'bme280/temperature'", r#"["sensor","temperature","measurement"]"#),
        ("damp", "sensor = 'bme280/humidity'", r#"["sensor","humidity","measurement"]"#),
        ("tank", "sensor = '/none'\nunit = 'L'", r#"["sensor",null,"measurement"]"#),
        (
            "water",
            "line = 'GPIO5'\ncounter = true\nunit = 'L'",
            r#"["sensor","water","total_increasing"]"#,
        ),
        (
            "gas",
            "line = 'GPIO6'\ncounter = true\nunit = 'm³'\nclass = 'gas'",
            r#"["sensor","gas","total_increasing"]"#,
        ),
    ];
    let tables: String =
        devices.iter().map(|(name, keys, _)| format!("[devices.{name}]\n{keys}\n")).collect();
    let board = super::recipes::Board::start(
        "hall",
        &format!("mqtt = 'mqtt://{}'\n{tables}", broker.address),
        0,
    );
    for (name, room) in [("lamp", "Hall"), ("fan", "Attic"), ("gate", "Hall")] {
        board.run(&format!(
            r#"solder put devices/hall/{name}/label '{{"name":"{name}!","room":"{room}"}}'"#
        ));
    }
    let topic = "homeassistant/device/solder-hall/config";
    until("the config has all labels", || broker.text(topic).contains("gate!"));
    let config: Value = serde_json::from_str(&broker.text(topic)).expect("JSON");
    assert_eq!(config["device"]["suggested_area"], "Hall");
    for (name, _, expected) in devices {
        let component = &config["components"][name];
        let found = Value::from_iter(
            ["platform", "device_class", "state_class"].map(|field| component[field].clone()),
        );
        assert_eq!(
            (&*found.to_string(), &component["unique_id"]),
            (expected, &Value::from(format!("solder-hall-{name}")))
        );
    }
}
