//! `solder access revoke`: revokes an access token, and deals with the rules that outlive it.
//!
//! The API calls every rule, wire and schedule a *wire*. Only the rules of a token for single
//! devices end with it. Solder does not record who wrote the others, so it can only list all rules
//! of the outputs that a token could control.

use serde::Serialize;
use solder_auth::Rights;
use solder_client::client::ClientError;
use solder_client::rpc::{AccessRevokeRequest, AccessRevokeResponse, DeleteRangeRequest, WireEnds};

use crate::support::prompt;
use crate::{CliError, CliResult, ErrorCode, Format, Output, Program, Report, Session, store};

pub(super) async fn run(name: &str, removes_rules: bool, session: &Session) -> CliResult {
    // The token is revoked before the question, so that it cannot add a rule in the meantime. For
    // any other token than a limited one, the server rejects `wires` and explains why.
    let wires = removes_rules && !is_limited(name, session).await?;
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
    Ok(())
}

const REMOVAL_HINT: &str = "to remove a rule or a wire, run\n  solder gpio rule OUTPUT NAME \
                            --remove\n  solder gpio wire INPUT OUTPUT --remove";

async fn is_limited(name: &str, session: &Session) -> CliResult<bool> {
    let tokens = session.client.access_tokens().await?.accesses;
    let token = tokens.iter().find(|token| token.name == name);
    let rights = token.and_then(|token| Rights::decode(token.read_only, &token.prefix));
    Ok(rights.is_some_and(|rights| !rights.is_unrestricted()))
}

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
