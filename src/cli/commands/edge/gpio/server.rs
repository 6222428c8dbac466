//! The requests that the `gpio` commands send to a server's `/devices` API.
//!
//! Older versions have no `/devices`. With those servers, the commands read and write the device keys directly.

use std::time::{Duration, Instant};

use async_io::Timer;
use serde_json::Value;
use solder_base::{
    input,
    types::{KeyRange, KeyRev, LeaseId, Revision},
};
use solder_client::{
    client::ClientError,
    rpc::{KeyValue, PutRequest},
};
use solder_control::device::{Action, DEVICES, DeviceName, House, Overview, Part, Report};
use solder_core::store::RevRecord;
use solder_edge::devices::level;

use super::{Failure, Session, find, tell, unknown};

/// The timeout of a device command. It is long because a device can be an external program.
const PATIENCE: Duration = Duration::from_secs(90);

/// How long to wait for a board's report when the server has no `/devices`.
const ANSWER: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_millis(50);

pub(super) struct Devices<'a> {
    pub(super) session: &'a Session,
}

/// Whether the server responded with 404, which means that it runs an older version without `/devices`.
fn is_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { message, .. } if message.starts_with("the server answered 404"))
}

/// Whether the server is too old for timed commands and pulses. If it has `/devices`, it rejects them as invalid
/// levels.
fn is_older_server(error: &ClientError) -> bool {
    is_missing(error)
        || matches!(error, ClientError::Refused { message, .. } if message.contains("is no level"))
}

impl Devices<'_> {
    pub(super) async fn overview(&self) -> Result<Overview, Failure> {
        let time = self.session.client.options().command_timeout;
        match self.session.client.page_of_led("GET", "/devices", time).await {
            Ok(text) => serde_json::from_str(&text).map_err(|error| {
                Failure::error(format_args!("the server's answer is not understood: {error}"))
            }),
            Err(error) if is_missing(&error) => self.read_keys().await,
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a command to a device. Returns a sentence that describes the result.
    pub(super) async fn order(&self, given: &str, command: &str, when_back: bool) -> Result<String, Failure> {
        let when = if when_back { "back" } else { "now" };
        let query = format!("?command={}&when={when}&as=solder%20gpio", input::percent_encode(command, b"/"));
        let action = Action::parse(command).ok();
        match self.ask("PUT", given, &query, PATIENCE).await {
            Ok(answer) => {
                let (device, state) = (text(&answer, "device"), text(&answer, "state"));
                let result = match action {
                    _ if answer["pulsed"] == true => format!("{device} was pulsed"),
                    Some(action @ Action::Timed(..)) if !state.contains(" once ") => {
                        format!("{device} is {action}")
                    }
                    _ => format!("{device} is {state}"),
                };
                Ok(match (answer["shared"].as_bool(), answer["quorum"].as_bool()) {
                    (Some(false), Some(false)) => {
                        format!(
                            "{result}. Applied locally: this board is cut off from the cluster, and will sync when it is back"
                        )
                    }
                    (Some(false), _) => {
                        format!("{result}. Applied locally: the cluster has not confirmed it yet")
                    }
                    _ => result,
                })
            }
            Err(error)
                if matches!(action, Some(Action::Timed(..) | Action::Pulse)) && is_older_server(&error) =>
            {
                Err(Failure::error(
                    "the server runs an older version of Solder, which has no timed commands or pulses. Upgrade it first",
                ))
            }
            Err(error) if is_missing(&error) => self.write_key(&self.find(given).await?, command).await,
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn press(&self, given: &str, held: Duration) -> Result<String, Failure> {
        let query = format!("?command=press%20{}ms&as=solder%20gpio", held.as_millis());
        match self.ask("PUT", given, &query, held + PATIENCE).await {
            Ok(answer) => Ok(text(&answer, "device").to_owned()),
            Err(error) if is_missing(&error) => {
                let device = self.find(given).await?;
                self.write(&device, &Part::Press, "on").await?;
                Timer::after(held).await;
                self.write(&device, &Part::Press, "off").await?;
                Ok(device.to_string())
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn cancel(&self, given: &str) -> Result<String, Failure> {
        match self.ask("DELETE", given, "", PATIENCE).await {
            Ok(answer) => Ok(text(&answer, "device").to_owned()),
            Err(error) if is_missing(&error) => {
                Err(Failure::error("the server's version of Solder cannot withdraw commands"))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a request for the device name `given`, which the server resolves. Prints any notes in the response.
    async fn ask(
        &self,
        method: &str,
        given: &str,
        query: &str,
        time: Duration,
    ) -> Result<Value, ClientError> {
        let path = format!("/devices/{}{query}", input::percent_encode(input::bare(given), b"/"));
        let answer = self.session.client.page_of_led(method, &path, time).await?;
        let answer: Value = serde_json::from_str(&answer).unwrap_or_default();
        tell(answer["notes"].as_array().into_iter().flatten().filter_map(Value::as_str));
        Ok(answer)
    }

    async fn find(&self, given: &str) -> Result<DeviceName, Failure> {
        find(given, &self.read_keys().await?).map_err(unknown)
    }

    async fn read_keys(&self) -> Result<Overview, Failure> {
        let mut house = House::new(None);
        let answer = self.session.range(KeyRange::prefix(DEVICES.as_bytes()), "devices").await?;
        answer.kvs.iter().for_each(|kv| house.apply(&record(kv)));
        Ok(house.overview())
    }

    async fn write_key(&self, device: &DeviceName, command: &str) -> Result<String, Failure> {
        let text = match command {
            "toggle" => {
                let overview = self.read_keys().await?;
                let is_on = overview.devices.get(&device.to_string()).and_then(|state| state.is_wanted_on());
                let unknown = || Failure::error(format_args!("{device} has no state now: write on or off"));
                if is_on.ok_or_else(unknown)? { "off" } else { "on" }.to_owned()
            }
            input if input.starts_with("input") => input.to_owned(),
            text => level(text).map_err(Failure::bad_arguments)?.to_string(),
        };
        let report = self.write(device, &Part::Set, &text).await?;
        Ok(format!("{device} is {}", report.state))
    }

    /// Writes a command to the device's key, and waits for the board to report the result.
    async fn write(&self, device: &DeviceName, part: &Part, value: &str) -> Result<Report, Failure> {
        let request =
            PutRequest { key: device.key(part), value: value.as_bytes().into(), ..PutRequest::default() };
        let header = self.session.client.put(&request).await?.header;
        let revision = header.map_or(0, |header| header.revision).unsigned_abs();
        let begun = Instant::now();
        while begun.elapsed() < ANSWER {
            let answer = self.session.range(KeyRange::single(device.key(&Part::Info)), "devices").await?;
            let report = answer.kvs.first().and_then(|kv| Report::parse(&kv.value));
            if let Some(report) = report.filter(|report| report.set >= revision) {
                return if report.error.is_empty() {
                    Ok(report)
                } else {
                    Err(Failure::error(format_args!("{device}: {}", report.error)))
                };
            }
            Timer::after(LOOK_EVERY).await;
        }
        Err(Failure::error(format_args!(
            "{device}: {} has not answered yet. It carries out the command when it is back, unless there is a newer one",
            device.board
        )))
    }
}

fn text<'a>(answer: &'a Value, name: &str) -> &'a str {
    answer[name].as_str().unwrap_or_default()
}

fn record(kv: &KeyValue) -> RevRecord {
    RevRecord {
        rev: KeyRev::new(kv.mod_revision, 0),
        key: kv.key.clone(),
        value: kv.value.clone(),
        create: Revision(kv.create_revision),
        version: kv.version,
        lease: LeaseId(kv.lease),
        tombstone: false,
    }
}
