//! `solder access`: creates, lists and revokes the access tokens that let a laptop, a phone or
//! another machine use the store.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;
use solder_auth::{Rights, Scope};
use solder_base::input::{self, Rounding, format_duration};
use solder_client::client::ClientError;
use solder_client::rpc::{AccessNewRequest, AccessNewResponse, AccessScopedRequest, AccessStatus};

use super::access_files::{AccessFiles, FileArgs};
use super::access_revoke;
use crate::output::qr;
use crate::{
    CliError, CliResult, ErrorCode, Format, Output, Report, Response, Session, store, values,
};

/// The gRPC status code with which a server rejects a name that is taken.
const FAILED_PRECONDITION: u32 = 9;

#[derive(Subcommand)]
pub(crate) enum AccessCommand {
    /// Create an access token
    ///
    /// Prints a URL for 'solder login' on a laptop, and a QR code that opens the web UI on a phone.
    /// The token's secret is shown only once. All boards then serve the API and the web UI over
    /// HTTPS. A standalone board also creates a CA, and starts to listen for other boards on port
    /// 2380.
    ///
    /// For a guest, use --switch-devices with --device and --ttl. The token can then only see and
    /// switch those devices.
    ///
    /// Without flags, the token has no limits. Otherwise it has the sum of what the flags allow.
    /// If the token already exists with the same rights and --ttl, the command changes nothing.
    ///
    /// A token's --ttl counts the time for which the boards were off, or the age of a restored
    /// backup, only if NTP or a real-time clock has confirmed a board's clock. --trust-clock does
    /// not count. Without a confirmed clock, a power cut can also delay the expiry by up to 5
    /// minutes or 1% of the TTL, whichever is longer.
    New(NewArgs),
    /// List access tokens and their rights, without their secrets.
    List,
    /// Revoke an access token on all boards
    ///
    /// The token stops working immediately, but a board that is cut off from the cluster accepts it
    /// until the board reconnects. Its commands that wait for an offline board are canceled.
    ///
    /// A token for single devices takes its rules and wires with it, and its 'on --keep'
    /// and 'on --for' end. All other rules keep working. For a token with limits, the command lists
    /// those of the outputs that the token could control.
    ///
    /// Prints the command that creates the token again, with the same rights and lifetime.
    /// Revoking a token again changes nothing. An unknown name is an error.
    Revoke {
        /// The name of the access token.
        name: String,
        /// Also remove all rules and wires of the token's outputs, including your
        /// own. Lists them first, and asks on a terminal. Limits are never removed. Fails for a
        /// token without limits, and for an expired token: see 'solder gpio automations' instead.
        #[arg(long)]
        wires: bool,
    },
}

#[derive(Args)]
pub(crate) struct NewArgs {
    /// The token's name in 'solder access list', for example laptop.
    name: String,
    /// Allow only reads: of all keys, or of the given prefixes and devices.
    #[arg(long)]
    read_only: bool,
    /// Allow reading and writing the keys that start with this prefix. Repeat the flag for more
    /// prefixes.
    #[arg(long, value_name = "KEY")]
    prefix: Vec<String>,
    /// Allow reading the keys that start with this prefix. Repeat the flag for more prefixes.
    #[arg(long, value_name = "KEY")]
    read_prefix: Vec<String>,
    /// Allow seeing and setting exactly this device. Without --switch-devices, also allow changing
    /// its rules. Repeat the flag for more devices.
    #[arg(long, value_name = "BOARD/NAME")]
    device: Vec<String>,
    /// Allow seeing devices, switching outputs and changing set points, but not changing rules,
    /// limits or labels. Covers all devices, or only those in --device.
    #[arg(long, conflicts_with = "read_only")]
    switch_devices: bool,
    /// Expire the token after this time. With 0, the token is valid until you revoke it.
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = values::duration)]
    ttl: Duration,
    #[command(flatten)]
    files: FileArgs,
}

impl NewArgs {
    fn rights(&self) -> CliResult<Rights> {
        // An empty prefix is probably an unset variable in a script.
        if self.prefix.iter().any(String::is_empty) {
            return Err(CliError::usage(
                "--prefix is empty, so the token could access all keys. To allow that, omit \
                 --prefix",
            ));
        }
        if self.read_prefix.iter().any(String::is_empty) {
            return Err(CliError::usage(
                "--read-prefix is empty, so the token could read all keys. To allow that, use only \
                 --read-only",
            ));
        }

        let mut scope = Scope {
            write_prefixes: self.prefix.clone(),
            read_prefixes: self.read_prefix.clone(),
            switch_devices: self.switch_devices,
        };
        let has_all_keys =
            self.prefix.is_empty() && self.read_prefix.is_empty() && !self.switch_devices;
        if has_all_keys {
            scope.write_prefixes.push(String::new());
        }
        if self.read_only {
            scope.read_prefixes.append(&mut scope.write_prefixes);
        }
        Rights::try_from(scope).map_err(CliError::usage)
    }
}

pub(crate) async fn run(command: AccessCommand, session: &Session) -> CliResult {
    match command {
        AccessCommand::New(args) => new(args, session).await,
        AccessCommand::List => {
            let list = session.client.access_tokens().await?;
            let hint = "There are no access tokens. To create one, run `solder access new laptop`";
            session.hint_if(list.accesses.is_empty(), hint);
            session.print(&Response::AccessTokens(&list))
        }
        AccessCommand::Revoke { name, wires } => access_revoke::run(&name, wires, session).await,
    }
}

async fn new(mut args: NewArgs, session: &Session) -> CliResult {
    let program = crate::Program::running();
    for device in &args.device {
        let lookup = program.commands.iter().find_map(|it| it.device_prefix(device, session));
        let Some(lookup) = lookup else {
            let message = format!("{} has no devices. Use `solder`", program.name);
            return Err(CliError::other(message).with_code(ErrorCode::Unsupported));
        };
        args.prefix.push(lookup.await?);
    }

    let name = &args.name;
    let wanted = WantedToken { name, rights: args.rights()?, ttl_s: input::ceil_seconds(args.ttl) };

    let files = AccessFiles::check(&args.files, name, session).await?;
    let created = wanted.ensure(session).await?;
    let changed = files.save(created.as_ref()).await?;
    for prefix in args.prefix.iter().chain(&args.read_prefix) {
        for extension in program.commands {
            extension.warn_about_prefix(prefix, session).await;
        }
    }
    if let Some(created) = created.as_ref().filter(|created| created.ttl > 0) {
        let lifetime = format_duration(created.ttl.unsigned_abs(), Rounding::Exact);
        errln!("access token {name} expires in {lifetime}");
    }

    if let Some(report) = files.report() {
        return session.printer().print_change(&report, changed);
    }

    match created {
        Some(created) => {
            session.print(&Response::AccessTokenCreated(&created))?;
            print_instructions(name, &created.page);
        }
        None => {
            session.printer().print_change(&TokenUnchanged { name }, changed)?;
            errln!(
                "access token {name} already exists with these rights. Its secret cannot be shown \
                 again\nfor a new secret, run `solder access revoke {name}` and repeat this command"
            );
        }
    }
    Ok(())
}

struct WantedToken<'a> {
    name: &'a str,
    rights: Rights,
    ttl_s: i64,
}

impl WantedToken<'_> {
    /// Creates the token. Returns `None` if it exists already.
    async fn ensure(&self, session: &Session) -> CliResult<Option<AccessNewResponse>> {
        if self.exists(session).await? {
            return Ok(None);
        }

        let error = match self.create(session).await {
            Ok(created) => return Ok(Some(created)),
            Err(error) => error,
        };

        // The same script may be running on another board.
        if store::has_code(&error, FAILED_PRECONDITION) && self.exists(session).await? {
            return Ok(None);
        }
        Err(error.into())
    }

    /// Fails if a different token has the name.
    async fn exists(&self, session: &Session) -> CliResult<bool> {
        let name = self.name;
        let tokens = session.client.access_tokens().await?.accesses;
        let Some(token) = tokens.iter().find(|token| token.name == name) else { return Ok(false) };

        let difference = match Rights::decode(token.read_only, &token.prefix) {
            Some(rights) if rights != self.rights => format!("other rights: it {rights}"),
            Some(_) if self.has_ttl_of(token) => return Ok(true),
            Some(_) => "another --ttl".to_owned(),
            None => "other rights".to_owned(),
        };
        Err(CliError::other(format!(
            "the access token {name:?} already exists with {difference}. Choose another name, or \
             run `solder access revoke {name}`"
        ))
        .with_code(ErrorCode::Rejected))
    }

    fn has_ttl_of(&self, token: &AccessStatus) -> bool {
        match (token.ttl, token.granted_ttl) {
            (..0, _) => self.ttl_s == 0,
            // The whole lifetime is optional.
            (remaining_s, 0) => (1..=self.ttl_s).contains(&remaining_s),
            (_, granted_s) => granted_s == self.ttl_s,
        }
    }

    async fn create(&self, session: &Session) -> Result<AccessNewResponse, ClientError> {
        let name = self.name.to_owned();
        let ttl = self.ttl_s;

        if self.rights.is_scoped() {
            let Scope { write_prefixes, read_prefixes, switch_devices } = Scope::from(&self.rights);
            let request =
                AccessScopedRequest { name, write_prefixes, read_prefixes, switch_devices, ttl };
            return session.client.call(&request).await;
        }

        let read_only = self.rights.is_read_only();
        let prefix = self.rights.encode_prefix();
        session.client.access_new(&AccessNewRequest { name, read_only, prefix, ttl }).await
    }
}

#[derive(Serialize)]
struct TokenUnchanged<'a> {
    name: &'a str,
}

impl Report for TokenUnchanged<'_> {
    /// Prints nothing, because scripts take the standard output of `access new` for the URL.
    fn write_text(&self, _: &mut Output, _: Format) {}
}

/// Explains how to use a new token. Prints to standard error, so that standard output has only the
/// URL for `solder login`. `web_ui_url` is the sign-in URL for the web UI.
fn print_instructions(name: &str, web_ui_url: &str) {
    let code = if std::io::stderr().is_terminal() { qr::render(web_ui_url) } else { None };
    let scan = if code.is_some() { "scan this code, or " } else { "" };
    if let Some(code) = code {
        eprintln!("\n{code}");
    }
    errln!(
        "on a phone: {scan}open {web_ui_url}\n  The link works once, for at most 10 \
             minutes. On the first visit, the browser warns about an unknown certificate. Choose \
             to continue"
    );

    errln!(
        "on a laptop: run `solder login` and paste the https:// URL that contains /access/. The \
         URL includes the secret and is shown only once\nto revoke the token, run\n  solder \
         access revoke {name}"
    );
}
