//! Device commands for a server of version 0.1, which has no `/devices` API. They read and write
//! the device keys directly.

use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::types::{KeyRange, KeyRev, LeaseId};
use solder_client::rpc::KeyValue;
use solder_device_logic::{
    Command, DEVICES, DeviceName, DeviceRegistry, KeyPart, KeyRow, Overview, Report, parse_level,
};

use super::lookup;
use super::requests::UserCommand;
use super::response::CommandResponse;
use crate::{CliError, CliResult, ErrorCode, Session, store};

/// How long to wait for a board's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn overview(session: &Session) -> CliResult<Overview> {
    let mut registry = DeviceRegistry::new(None);
    let response = session.range(KeyRange::prefix(DEVICES.as_bytes()), "devices").await?;
    for kv in &response.kvs {
        registry.apply(&key_row(kv));
    }

    // The registry reports the protocol of this binary, but the server is older.
    Ok(Overview { protocol: 0, ..registry.overview() })
}

/// Sends a command to the device called `name`.
pub(super) async fn set(
    name: &str,
    command: &UserCommand,
    session: &Session,
) -> CliResult<CommandResponse> {
    let device = lookup(name, &overview(session).await?)?;

    // Version 0.1 knows only levels and `input ...`, which the board validates.
    let text = match command.parsed {
        Some(Command::Toggle) => {
            let devices = overview(session).await?.devices;
            let is_on = devices.get(&device.to_string()).and_then(|state| state.is_wanted_on());
            let is_on = is_on.ok_or_else(|| {
                CliError::other(format!("the state of {device} is unknown. Use on or off"))
                    .with_code(ErrorCode::Rejected)
            })?;
            if is_on { "off" } else { "on" }.to_owned()
        }
        _ if command.text.starts_with("input") => command.text.clone(),
        _ => parse_level(&command.text).map_err(CliError::usage)?.to_string(),
    };

    let report = write(&device, &KeyPart::Set, &text, session).await?;
    Ok(CommandResponse::confirmed(device.to_string(), report.state))
}

/// Presses a simulated button for `held`. Returns its full name.
pub(super) async fn press(name: &str, held: Duration, session: &Session) -> CliResult<String> {
    let device = lookup(name, &overview(session).await?)?;
    write(&device, &KeyPart::Press, "on", session).await?;
    Timer::after(held).await;
    write(&device, &KeyPart::Press, "off", session).await?;
    Ok(device.to_string())
}

/// Writes a command to the device's key, and waits for the board to report the result.
async fn write(
    device: &DeviceName,
    part: &KeyPart,
    value: &str,
    session: &Session,
) -> CliResult<Report> {
    let response = session.client.put(&store::put_request(device.key(part), value)).await?;
    let revision = store::revision_of(&response.header).unsigned_abs();

    let started = Instant::now();
    while started.elapsed() < REPORT_TIMEOUT {
        let response =
            session.range(KeyRange::single(device.key(&KeyPart::Info)), "devices").await?;
        let report = response.kvs.first().and_then(|kv| Report::parse(&kv.value));
        // `report.set` is the revision of the newest command that the board has processed.
        match report.filter(|report| report.set >= revision) {
            Some(report) if report.error.is_empty() => return Ok(report),
            Some(report) => {
                return Err(CliError::other(format!("{device}: {}", report.error))
                    .with_code(ErrorCode::Rejected));
            }
            None => Timer::after(POLL_INTERVAL).await,
        };
    }

    Err(CliError::other(format!(
        "{device}: {} has not responded yet. The board will apply the command when it is back \
         online, unless a newer command replaces it",
        device.board
    ))
    .with_code(ErrorCode::OutcomeUnknown))
}

fn key_row(kv: &KeyValue) -> KeyRow {
    KeyRow {
        rev: KeyRev::new(kv.mod_revision, 0),
        key: kv.key.clone(),
        value: kv.value.clone(),
        lease: LeaseId(kv.lease),
        tombstone: false,
    }
}
