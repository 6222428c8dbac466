//! `solder access`: creates, lists and revokes the access tokens that let a laptop, a phone or
//! another machine use the store.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Subcommand;
use serde::Serialize;
use solder_base::input;
use solder_client::rpc::{AccessEndRequest, AccessEndResponse, AccessNewRequest, WireEnds};

use crate::output::qr;
use crate::{CliError, CliResult, Format, Output, Report, Response, Session, values};

#[derive(Subcommand)]
pub(crate) enum AccessCommand {
    /// Create an access token
    ///
    /// Prints a URL for 'solder login' on a laptop, and a QR code that opens the web UI on a phone.
    /// The token's secret is shown only once. All boards then serve the API and the web UI over
    /// HTTPS. A standalone board also creates a CA, and starts to listen for other boards on port
    /// 2380.
    ///
    /// A token's --ttl counts the time for which the boards were off, or the age of a restored
    /// backup, only if NTP or a real-time clock has confirmed a board's clock. --trust-clock does
    /// not count. Without a confirmed clock, a power cut can also delay the expiry by up to 5
    /// minutes or 1% of the TTL, whichever is longer.
    New {
        /// The token's name in 'solder access list', for example laptop.
        name: String,
        /// Allow only reads.
        #[arg(long)]
        read_only: bool,
        /// Allow access only to keys that start with this prefix.
        #[arg(long, value_name = "KEY")]
        prefix: Option<String>,
        /// Expire the token after this time. With 0, the token is valid until you revoke it.
        #[arg(long, value_name = "DURATION", default_value = "0", value_parser = values::duration)]
        ttl: Duration,
    },
    /// List access tokens, without their secrets.
    List,
    /// Revoke an access token on all boards
    ///
    /// The token stops working immediately, but a board that is cut off from the cluster accepts it
    /// until the board reconnects. Wires and schedules keep working. If the token could write under
    /// a prefix, the command lists the wires and schedules of the outputs under that prefix.
    Revoke {
        /// The name of the access token.
        name: String,
        /// Also remove the wires and schedules of the outputs that the token could control.
        /// Rejected for a token without a prefix. Limits are never removed.
        #[arg(long)]
        wires: bool,
    },
}

pub(crate) async fn run(command: AccessCommand, session: &Session) -> CliResult {
    match command {
        AccessCommand::New { name, read_only, prefix, ttl } => {
            // An empty prefix is probably an unset variable in a script.
            if prefix.as_ref().is_some_and(String::is_empty) {
                return Err(CliError::usage(
                    "--prefix is empty, so the token could access all keys. To allow that, omit \
                     --prefix",
                ));
            }

            let ttl = input::ceil_seconds(ttl);
            let prefix = prefix.unwrap_or_default();
            let request =
                AccessNewRequest { name, read_only, prefix: prefix.into_bytes().into(), ttl };

            let response = session.client.access_new(&request).await?;
            session.print(&Response::AccessCreated(&response))?;
            print_instructions(&request.name, &response.page);
        }
        AccessCommand::List => {
            let list = session.client.accesses().await?;
            let hint = "There are no access tokens. To create one, run `solder access new laptop`";
            session.hint_if(list.accesses.is_empty(), hint);
            session.print(&Response::Accesses(&list))?;
        }
        AccessCommand::Revoke { name, wires } => {
            let request = AccessEndRequest { name: name.clone(), wires };
            let revoked = session.client.access_end(&request).await?;
            session.printer().print(&TokenRevoked::new(&name, &revoked, wires))?;
            warn_after_revoke(&revoked, wires);
        }
    }
    Ok(())
}

#[derive(Serialize)]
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
    fn new(name: &'a str, response: &'a AccessEndResponse, wires_removed: bool) -> Self {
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
}

/// Explains how to use a new token. Prints to standard error, so that standard output has only the
/// URL for `solder login`. `web_ui_url` is the sign-in URL for the web UI, and is empty if the
/// board runs an older version.
fn print_instructions(name: &str, web_ui_url: &str) {
    if !web_ui_url.is_empty() {
        let code = if std::io::stderr().is_terminal() { qr::render(web_ui_url) } else { None };
        let scan = if code.is_some() { "scan this code, or " } else { "" };
        if let Some(code) = code {
            eprintln!("\n{code}");
        }
        errln!(
            "on a phone: {scan}open {web_ui_url}\n  The link works once and expires in 10 \
             minutes. On the first visit, the browser warns about an unknown certificate. Choose \
             to continue"
        );
    }

    errln!(
        "on a laptop: run `solder login` and paste the https:// URL that contains /access/. The \
         URL includes the secret and is shown only once\nto revoke the token, run\n  solder \
         access revoke {name}"
    );
}

/// Warns about what outlives a revoked token: wires that keep working, and boards that still accept
/// the token.
fn warn_after_revoke(revoked: &AccessEndResponse, are_wires_removed: bool) {
    if !are_wires_removed && !revoked.wires.is_empty() {
        let wires = revoked.wires.iter();
        let wires: Vec<String> =
            wires.map(|wire| format!("  {} {}", wire.input, wire.output)).collect();
        errln!(
            "these wires switch outputs that the token could control, and they keep \
             working:\n{}\nto remove a wire, run\n  solder gpio wire INPUT OUTPUT --remove",
            wires.join("\n")
        );
    }

    if !revoked.unaware.is_empty() {
        errln!(
            "Warning: these boards are offline or out of date, and accept the token until they \
             catch up: {}",
            revoked.unaware.join(", ")
        );
    }
}
