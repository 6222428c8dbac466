//! Looks up the devices that a new access token or the removal of a member affects.

use solder_base::input;
use solder_cli::Session;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_device_logic::{DEVICES, DeviceKind, Level, Overview};

async fn overview(session: &Session) -> CliResult<Overview> {
    let body = session.client.request_text("GET", "/devices").await?;
    Ok(serde_json::from_str(&body)?)
}

/// Returns the prefix that gives an access token exactly this device.
pub(super) async fn token_prefix(typed: &str, session: &Session) -> CliResult<String> {
    let typed = input::unquote(typed);
    let typed = typed.trim_prefix(DEVICES).trim_end_matches('/');

    let devices = overview(session).await?.devices;
    if devices.contains_key(typed) {
        return Ok(format!("{DEVICES}{typed}/"));
    }

    let mut similar = devices.keys().filter(|name| name.to_lowercase() == typed.to_lowercase());
    match (similar.next(), similar.next()) {
        (Some(name), None) => Ok(format!("{DEVICES}{name}/")),
        _ => Err(CliError::other(format!(
            "there is no device {typed:?}. Use BOARD/NAME, as shown by `solder gpio list`\n\
             For a device that does not exist yet, use `--prefix {DEVICES}BOARD/NAME/`"
        ))
        .with_code(ErrorCode::NotFound)),
    }
}

/// Warns if `prefix` ends within the name of a board or a device, and so matches longer names too.
pub(super) async fn warn_if_open_ended(prefix: &str, session: &Session) {
    let Some(path) = prefix.strip_prefix(DEVICES) else { return };
    if prefix.ends_with('/') || path.split('/').count() > 2 {
        return;
    }

    let is_other = |name: &String| {
        name.strip_prefix(path).is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/'))
    };
    let devices = overview(session).await.unwrap_or_default().devices;
    let mut others: Vec<String> = devices.into_keys().filter(is_other).collect();
    others.push(format!("any future device that starts with {path}"));

    let exact =
        if path.contains('/') { format!("`--device {path}`") } else { format!("{prefix}/") };
    errln!(
        "Warning: the prefix {prefix} also covers {}\nTo prevent that, revoke the token, and \
         create it with {exact}",
        others.join(", ")
    );
}

/// Returns a member's outputs that were on at their last report.
async fn outputs_on(member: u64, session: &Session) -> CliResult<Vec<String>> {
    let list = session.client.known_members().await?;
    let Some(board) = list.members.iter().find(|it| it.id == member) else { return Ok(Vec::new()) };
    let prefix = format!("{}/", board.name);

    let mut devices = match overview(session).await {
        // etcd has no devices.
        Err(error) if error.code() == ErrorCode::Unsupported => return Ok(Vec::new()),
        result => result?.devices,
    };
    devices.retain(|name, device| {
        name.starts_with(&prefix)
            && device.kind == DeviceKind::Output
            && !device.is_virtual
            && Level::parse(&device.state).is_some_and(Level::is_on)
    });
    Ok(devices.into_keys().collect())
}

/// Returns a warning that tells the operator which outputs of a removed board to check.
pub(super) async fn removal_warning(member: u64, session: &Session) -> Option<String> {
    let problem = match outputs_on(member, session).await {
        Ok(outputs) if outputs.is_empty() => return None,
        Ok(outputs) => format!("these outputs were on: {}", outputs.join(", ")),
        Err(error) => format!("cannot tell whether any outputs were on: {error}"),
    };
    Some(format!(
        "Warning: {problem}\nThe board switches them to their safe level when it learns of its \
         removal. Check them if it is offline"
    ))
}
