//! Names the clients that `auth enable` is about to lock out.

use solder_api::AnonymousClients;
use solder_cli_base::terminal::escape_line;

use crate::support::prompt;
use crate::{CliError, CliResult, ErrorCode, Session};

/// Warns about such clients. At a terminal, asks whether to continue, unless `is_confirmed`.
pub(super) async fn confirm(session: &Session, is_confirmed: bool) -> CliResult {
    let findings = match fetch(session).await {
        Ok(boards) => boards.iter().flat_map(describe).collect(),
        // etcd lacks the route. Other errors appear when authentication is enabled.
        Err(_) => vec!["this server cannot list its clients".to_owned()],
    };
    if findings.is_empty() {
        return Ok(());
    }

    errln!("Warning: clients without a credential stop working when authentication is enabled:");
    for finding in findings {
        errln!("  {}", escape_line(&finding));
    }
    errln!("Give each an access token from `solder access new NAME`, or a user.");

    if !is_confirmed && prompt::confirm("Enable authentication anyway?") == Some(false) {
        return Err(CliError::other("authentication stays disabled").with_code(ErrorCode::Rejected));
    }
    Ok(())
}

async fn fetch(session: &Session) -> CliResult<Vec<AnonymousClients>> {
    let json = session.client.request_text("GET", "/page/anonymous-clients").await?;
    serde_json::from_str(&json).map_err(CliError::other)
}

fn describe(clients: &AnonymousClients) -> Vec<String> {
    let AnonymousClients { board, error, commands, machines } = clients;
    let mut lines = Vec::new();

    if let Some(error) = error {
        lines.push(format!("{board}: cannot list its clients ({error})"));
    }
    for command in commands {
        lines.push(format!("{board}: solder {command}"));
    }
    for address in machines {
        lines.push(format!("{board}: a program on {address}, such as a mirror or a template"));
    }
    lines
}
