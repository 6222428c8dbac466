//! `solder access revoke`: revokes an access token, and deals with the rules that outlive it.
//!
//! The API calls every rule, wire and schedule a *wire*. Only the rules of a token for single
//! devices end with it. Solder does not record who wrote the others, so it can only list all rules
//! of the outputs that a token could control.

use std::time::Duration;

use serde::Serialize;
use solder_auth::{Rights, Scope};
use solder_base::input::write_duration;
use solder_client::client::ClientError;
use solder_client::rpc::{
    AccessRevokeRequest, AccessRevokeResponse, AccessStatus, DeleteRangeRequest, WireEnds,
};

use crate::support::prompt;
use crate::{CliError, CliResult, ErrorCode, Format, Output, Program, Report, Session, store};

pub(super) async fn run(name: &str, removes_rules: bool, session: &Session) -> CliResult {
    let tokens = session.client.access_tokens().await?.accesses;
    let token = tokens.iter().find(|token| token.name == name);
    let rights = token.and_then(|token| Rights::decode(token.read_only, &token.prefix));

    // The token is revoked before the question, so that it cannot add a rule in the meantime. For
    // any other token than a limited one, the server rejects `wires` and explains why.
    let wires = removes_rules && rights.as_ref().is_none_or(Rights::is_unrestricted);
    let request = AccessRevokeRequest { name: name.to_owned(), wires };
    let revoked = match session.client.access_revoke(&request).await {
        Ok(revoked) => revoked,
        Err(error) if is_repeated(name, &error, session).await? => {
            return report_repeated(name, removes_rules, session);
        }
        Err(error) => return Err(error.into()),
    };
    warn_about_unaware(&revoked.unaware);

    let is_confirmed = removes_rules && confirm_removal(name, &revoked.wires);
    if is_confirmed {
        remove_rules(name, &revoked.wires, session).await?;
    }

    session.printer().print_change(&TokenRevoked::new(name, &revoked, is_confirmed), true)?;
    if !is_confirmed && !revoked.wires.is_empty() {
        errln!(
            "these rules switch outputs that the token could control, and they keep \
             working:\n{}\n{REMOVAL_HINT}",
            list_rules(&revoked.wires)
        );
    }

    let renewal = token.zip(rights).and_then(|(token, rights)| renewal_command(token, &rights));
    if let Some(command) = renewal {
        errln!("to create the token again with the same rights and lifetime, run\n  {command}");
    }
    Ok(())
}

/// Returns the `access new` command for a token like this one, or `None` if no flags can express
/// its rights.
fn renewal_command(token: &AccessStatus, rights: &Rights) -> Option<String> {
    if rights.prefixes().any(|prefix| str::from_utf8(prefix).is_err()) {
        return None;
    }

    let mut scope = Scope::from(rights);
    let mut command = format!("solder access new {}", token.name);
    if scope.switch_devices {
        command.push_str(" --switch-devices");
    }
    for prefix in scope.take_device_prefixes() {
        command += &flag("device", prefix.strip_prefix("devices/")?.strip_suffix('/')?)?;
    }

    // The empty prefix stands for all keys. Only the API can add that to other rights.
    for prefix in scope.write_prefixes.iter().filter(|prefix| !prefix.is_empty()) {
        command += &flag("prefix", prefix)?;
    }
    for prefix in &scope.read_prefixes {
        match prefix.as_str() {
            "" if rights.is_read_only() => command.push_str(" --read-only"),
            "" => return None,
            _ => command += &flag("read-prefix", prefix)?,
        }
    }

    // A token that does not expire has a negative TTL. The whole lifetime is optional.
    if let Ok(remaining_s) = u64::try_from(token.ttl) {
        let ttl_s = token.granted_ttl.unsigned_abs().max(remaining_s).max(1);
        command += &flag("ttl", &write_duration(Duration::from_secs(ttl_s)))?;
    }
    Some(command)
}

fn flag(name: &str, value: &str) -> Option<String> {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    Some(format!(" --{name}{separator}{}", shlex::try_quote(value).ok()?))
}

const REMOVAL_HINT: &str = "to remove a rule or a wire, run\n  solder gpio rule OUTPUT NAME \
                            --remove\n  solder gpio wire INPUT OUTPUT --remove";

async fn is_repeated(name: &str, error: &ClientError, session: &Session) -> CliResult<bool> {
    Ok(store::has_code(error, ClientError::NOT_FOUND)
        && session.client.access_tokens().await?.revoked.iter().any(|revoked| revoked == name))
}

fn report_repeated(name: &str, removes_rules: bool, session: &Session) -> CliResult {
    session.printer().print_change(&TokenRevoked { name, ..TokenRevoked::default() }, false)?;
    if removes_rules {
        errln!(
            "Warning: no rules were removed, because the token's prefixes are no longer known. \
             See `solder gpio automations`"
        );
    }
    Ok(())
}

/// Lists the rules, and asks whether to remove them. A script has confirmed that with the flag.
fn confirm_removal(name: &str, rules: &[WireEnds]) -> bool {
    if rules.is_empty() {
        return true;
    }

    errln!(
        "access token {name} no longer works. It could change these rules, which may include \
         your own:\n{}",
        list_rules(rules)
    );
    prompt::confirm("Remove all of them?").unwrap_or(true)
}

async fn remove_rules(name: &str, rules: &[WireEnds], session: &Session) -> CliResult {
    for (index, rule) in rules.iter().enumerate() {
        remove_rule(rule, session).await.map_err(|error| {
            let message = format!(
                "access token {name} was revoked, but these rules may remain: {error}\n{}\n\
                 {REMOVAL_HINT}",
                list_rules(&rules[index..])
            );
            CliError::other(message).with_code(error.code())
        })?;
    }
    Ok(())
}

async fn remove_rule(rule: &WireEnds, session: &Session) -> CliResult {
    let Program { name, commands, .. } = Program::running();
    let Some(key) = commands.iter().find_map(|extension| extension.rule_key(rule)) else {
        return Err(CliError::other(format!("{name} cannot remove rules. Use `solder`"))
            .with_code(ErrorCode::Unsupported));
    };

    let request = DeleteRangeRequest { key: key?, ..DeleteRangeRequest::default() };
    session.client.call(&request).await?;
    Ok(())
}

fn list_rules(rules: &[WireEnds]) -> String {
    let lines = rules.iter().map(|rule| format!("  {} {}", rule.input, rule.output));
    lines.collect::<Vec<_>>().join("\n")
}

fn warn_about_unaware(boards: &[String]) {
    if !boards.is_empty() {
        errln!(
            "Warning: these boards are offline or out of date, and accept the token until they \
             catch up: {}",
            boards.join(", ")
        );
    }
}

#[derive(Default, Serialize)]
struct TokenRevoked<'a> {
    name: &'a str,
    /// The wires that switch outputs that the token could control.
    wires: Vec<TokenWire<'a>>,
    wires_removed: bool,
    /// The boards that accept the token until they catch up.
    unaware: &'a [String],
}

#[derive(Serialize)]
struct TokenWire<'a> {
    input: &'a str,
    output: &'a str,
}

impl<'a> TokenRevoked<'a> {
    fn new(name: &'a str, response: &'a AccessRevokeResponse, wires_removed: bool) -> Self {
        let wires = response.wires.iter();
        let wires = wires.map(|WireEnds { input, output }| TokenWire { input, output }).collect();
        TokenRevoked { name, wires, wires_removed, unaware: &response.unaware }
    }
}

impl Report for TokenRevoked<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("access token {} revoked", self.name));
        if self.wires_removed {
            for wire in &self.wires {
                output.line(format_args!("{} no longer switches {}", wire.input, wire.output));
            }
        }
    }

    fn write_unchanged(&self, output: &mut Output, _: Format) {
        output.line(format_args!("access token {} was already revoked", self.name));
    }
}
