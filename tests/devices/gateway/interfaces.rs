//! Sends a command through each interface.

use std::net::SocketAddr;

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Connection;

use super::{DOOR_LINE, House, PUMP_LINE};
use crate::devices::fixture::pigpio::{Command, HIGH, LOW, PigpioClient};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Interface {
    Cli,
    Http,
    WebUi,
    Pigpio,
    Kv,
    Put,
    Txn,
    NestedTxn,
    Mqtt,
}

impl Interface {
    pub(super) const ALL: [Interface; 9] = [
        Self::Cli,
        Self::Http,
        Self::WebUi,
        Self::Pigpio,
        Self::Kv,
        Self::Put,
        Self::Txn,
        Self::NestedTxn,
        Self::Mqtt,
    ];

    /// The response to a raw command says only whether the key was written.
    pub(super) fn is_raw(self) -> bool {
        self == Self::Kv || self.is_etcd()
    }

    pub(super) fn is_etcd(self) -> bool {
        matches!(self, Self::Put | Self::Txn | Self::NestedTxn)
    }

    pub(super) fn has_command(self, command: &str) -> bool {
        self != Self::Pigpio || command != "toggle"
    }
}

/// A pulse goes to the door, and all other commands go to the pump.
pub(super) fn output_for(command: &str) -> &'static str {
    if command == "pulse" { "door" } else { "pump" }
}

pub(super) fn put_op(key: &str, value: &str) -> Value {
    json!({"request_put": {"key": b64(key.as_bytes()), "value": b64(value.as_bytes())}})
}

/// Reads the token from the first event of the web UI's stream.
pub(crate) fn read_csrf_header(address: SocketAddr) -> String {
    let mut events = Connection::open(address).unwrap();
    events.request("GET", "/page/events", &[], b"");
    events.read_until(r#""token":""#);
    format!("Solder-Token: {}", events.read_until("\"").trim_end_matches('"'))
}

impl House {
    /// Returns the response or the error. MQTT has neither, and always succeeds here.
    pub(super) fn send(&self, interface: Interface, command: &str) -> Result<String, String> {
        let output = output_for(command);
        let key = format!("devices/m0/{output}/set");
        let put = put_op(&key, command);
        let txn = json!({"success": [put]});

        match interface {
            Interface::Cli => {
                let result =
                    self.cluster.cli(self.via).run(format!("gpio set m0/{output} {command}"));
                if result.is_success() { Ok(result.stdout) } else { Err(result.stderr) }
            }
            Interface::Http => self.http("PUT", &format!("/devices/m0/{output}"), command),
            Interface::WebUi => {
                let request = json!({"board": "m0", "name": output, "value": command});
                let response = self.post("/page/device", &request)?;
                if response.contains("\"error\"") { Err(response) } else { Ok(response) }
            }
            Interface::Pigpio => self.write_pin(command),
            Interface::Kv => self.http("PUT", &format!("/kv/{key}"), command),
            Interface::Put => self.post("/v3/kv/put", &put["request_put"]),
            Interface::Txn => self.post("/v3/kv/txn", &txn),
            Interface::NestedTxn => {
                self.post("/v3/kv/txn", &json!({"success": [{"request_txn": txn}]}))
            }
            Interface::Mqtt => {
                self.broker.publish(&format!("solder/m0/{output}/set"), command);
                Ok(String::new())
            }
        }
    }

    /// Counts the MQTT commands that the publisher has logged as failed.
    pub(super) fn mqtt_failures(&self) -> usize {
        self.cluster.log(self.via).matches("an MQTT command for").count()
    }

    fn write_pin(&self, command: &str) -> Result<String, String> {
        let line = if command == "pulse" { DOOR_LINE } else { PUMP_LINE };
        let level = if command == "off" { LOW } else { HIGH };

        match PigpioClient::connect(self.pigpio[self.via]).call(Command::Write, line, level) {
            0 => Ok(String::new()),
            error => Err(error.to_string()),
        }
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> Result<String, String> {
        self.http("POST", path, &body.to_string())
    }

    fn http(&self, method: &str, path: &str, body: &str) -> Result<String, String> {
        let mut connection = Connection::open(self.cluster.address(self.via)).unwrap();
        let headers = ["Content-Type: application/json", &self.csrf_header];
        let response = connection.send(method, path, &headers, body.as_bytes());

        let text = response.text().to_owned();
        assert!(![401, 403, 404].contains(&response.status), "{path}: {text}");
        if response.status < 300 { Ok(text) } else { Err(text) }
    }
}
