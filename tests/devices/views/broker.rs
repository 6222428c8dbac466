//! A real Mosquitto, and the little of MQTT 3.1.1 that it takes to read what it keeps and to send a
//! command.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use test_support::server::free_address;
use test_support::wait::until_ok;

use super::home_assistant;
use super::model::Model;
use super::view::{Scope, Table, View, view};

const PATIENCE: Duration = Duration::from_secs(10);

/// Debian has it where not every user looks.
fn program() -> Option<&'static str> {
    ["/usr/sbin/mosquitto", "/usr/bin/mosquitto", "/usr/local/sbin/mosquitto"]
        .into_iter()
        .find(|path| Path::new(path).exists())
}

pub(crate) fn is_installed() -> bool {
    program().is_some()
}

pub(crate) struct Broker {
    pub(crate) address: SocketAddr,
    /// `None`: it is Home Assistant's.
    own: Option<(Child, TempDir)>,
}

impl Broker {
    pub(crate) fn start() -> Broker {
        if home_assistant::script().is_some() {
            let broker = Broker { address: home_assistant::BROKER, own: None };
            broker.wait();
            broker.clear().expect("it keeps nothing of earlier runs");
            return broker;
        }
        let (folder, address) = (TempDir::new().expect("a temporary directory"), free_address());
        let settings = format!(
            "listener {} {}\nallow_anonymous true\npersistence true\npersistence_location {}/\nuser root\n",
            address.port(),
            address.ip(),
            folder.path().display()
        );
        fs::write(folder.path().join("mosquitto.conf"), settings).expect("it can be written");
        let broker = Broker { address, own: Some((spawn(folder.path()), folder)) };
        broker.wait();
        broker
    }

    /// As an update does it: the retained messages stay.
    pub(crate) fn restart(&mut self) {
        match &mut self.own {
            Some((child, folder)) => {
                kill_process(Pid::from_child(child), Signal::TERM).expect("it runs");
                child.wait().expect("it is our child");
                *child = spawn(folder.path());
            }
            None => home_assistant::run(&["restart", "broker"]),
        }
        self.wait();
    }

    fn wait(&self) {
        until_ok(PATIENCE, || self.connect());
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect_timeout(&self.address, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        // Protocol, version, a clean session, no keep-alive, no client id.
        stream.write_all(b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x00\x00\x00")?;
        match packet(&mut stream)? {
            (0x20, answer) if answer == [0, 0] => Ok(stream),
            other => Err(io::Error::other(format!("the broker answers {other:?}"))),
        }
    }

    pub(crate) fn publish(&self, topic: &str, text: &str, is_retained: bool) -> io::Result<()> {
        let mut stream = self.connect()?;
        let body =
            [&(topic.len() as u16).to_be_bytes(), topic.as_bytes(), text.as_bytes()].concat();
        let length = [body.len() as u8 | 0x80, (body.len() >> 7) as u8];
        stream.write_all(&[&[0x30 | u8::from(is_retained)], &length[..], &body].concat())?;
        // The answer to a ping: the broker has the message.
        stream.write_all(&[0xc0, 0])?;
        packet(&mut stream).map(drop)
    }

    /// All retained messages by their topics.
    pub(crate) fn retained(&self) -> io::Result<BTreeMap<String, String>> {
        let mut stream = self.connect()?;
        stream.write_all(b"\x82\x06\x00\x01\x00\x01#\x00")?;
        stream.write_all(&[0xc0, 0])?;
        let mut messages = BTreeMap::new();
        loop {
            let (kind, body) = packet(&mut stream)?;
            match kind >> 4 {
                3 if kind & 1 == 1 => {
                    let topic_bytes = usize::from(body[0]) << 8 | usize::from(body[1]);
                    let (topic, text) = body[2..].split_at(topic_bytes);
                    let [topic, text] =
                        [topic, text].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
                    messages.insert(topic, text);
                }
                // A ping is answered after all that was to be sent before.
                13 => return Ok(messages),
                _ => {}
            }
        }
    }

    fn clear(&self) -> io::Result<()> {
        let ours = |topic: &&String| {
            topic.starts_with("solder") || topic.starts_with("homeassistant/device/solder")
        };
        self.retained()?.keys().filter(ours).try_for_each(|topic| self.publish(topic, "", true))
    }

    /// Everything must be unavailable while no board publishes.
    pub(crate) fn without_publisher(&self) -> View {
        let is_offline = |messages: BTreeMap<String, String>| {
            messages.get("solder/bridge").is_some_and(|text| text == "offline")
        };
        let says = self.retained().and_then(|messages| {
            if is_offline(messages) {
                Ok(Table::new())
            } else {
                Err(io::Error::other("solder/bridge is not offline, although no board publishes"))
            }
        });
        view("the broker".to_owned(), Scope::Part, says)
    }

    /// What the retained messages say of the devices.
    pub(crate) fn view(&self, model: &Model) -> View {
        view("the broker".to_owned(), Scope::Devices, self.says(model))
    }

    fn says(&self, model: &Model) -> io::Result<Table> {
        let messages = self.retained()?;
        let is_online = |topic: &str| messages.get(topic).is_some_and(|text| text == "online");
        let mut announced = BTreeSet::new();
        let mut table = Table::new();
        for (topic, config) in
            messages.iter().filter(|(topic, _)| topic.starts_with("homeassistant/"))
        {
            let config: Value = serde_json::from_str(config)?;
            let components = config["components"].as_object().into_iter().flatten();
            // One with nothing but its platform is gone.
            let is_there =
                |component: &&Value| component.as_object().is_some_and(|fields| fields.len() > 1);
            for component in components.map(|(_, component)| component).filter(is_there) {
                let state = component["state_topic"].as_str().unwrap_or_default();
                if !messages.contains_key(state) {
                    table.insert(format!("{state} in {topic}"), component.to_string());
                }
                announced.insert(state.trim_end_matches("/level").to_owned());
            }
        }
        for (topic, text) in &messages {
            let parts: Vec<&str> = topic.split('/').collect();
            match parts[..] {
                ["solder", "bridge" | "cluster"] | ["homeassistant", ..] => {}
                ["solder", board, "availability"] => {
                    if !model.boards.iter().enumerate().any(|(at, _)| board == format!("m{at}")) {
                        table.insert(topic.clone(), text.clone());
                    }
                }
                ["solder", board, name] => {
                    let is_away = !is_online("solder/bridge")
                        || !is_online(&format!("solder/{board}/availability"));
                    let says = match messages
                        .get(&format!("{topic}/level"))
                        .map(|level| level.as_str())
                    {
                        _ if is_away => "away".to_owned(),
                        _ if !is_online(&format!("{topic}/availability")) => "failed".to_owned(),
                        None => text.clone(),
                        Some("0") if text == "off" => "off".to_owned(),
                        Some("100") if text == "on" => "on".to_owned(),
                        Some(level) if text == "on" => format!("{level}%"),
                        Some(level) => format!("{text} with the level {level}"),
                    };
                    let missing =
                        if announced.contains(topic) { "" } else { ", and in no discovery config" };
                    table.insert(format!("{board}/{name}"), says + missing);
                }
                ["solder", board, name, "availability" | "attributes" | "level"]
                    if messages.contains_key(&format!("solder/{board}/{name}")) => {}
                _ => drop(table.insert(format!("the topic {topic}"), text.clone())),
            }
        }
        Ok(table)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some((child, _)) = &mut self.own {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn spawn(folder: &Path) -> Child {
    let log = fs::File::create(folder.join("log")).expect("it can be written");
    let mut command = Command::new(program().expect("it is installed"));
    command
        .arg("-c")
        .arg(folder.join("mosquitto.conf"))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log);
    command.spawn().expect("it can be run")
}

/// The next packet: its first byte, and what follows its length.
fn packet(stream: &mut TcpStream) -> io::Result<(u8, Vec<u8>)> {
    let mut byte = || {
        let mut byte = [0];
        stream.read_exact(&mut byte).map(|()| byte[0])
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
    stream.read_exact(&mut body)?;
    Ok((kind, body))
}
