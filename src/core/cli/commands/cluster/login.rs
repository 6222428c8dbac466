//! `login` and `logout`: save, list, select and delete the access tokens that commands on this
//! machine use to reach clusters.

use clap::Args;
use serde::Serialize;
use solder_auth::{AccessUrl, AccessUrlError, Credential};
use solder_client::client::Client;

use super::access_ca;
use crate::support::login::{Login, endpoints};
use crate::support::prompt;
use crate::support::saved_logins::SavedLogins;
use crate::{CliError, CliResult, ErrorCode, Format, GlobalArgs, Output, Printer, Report};

#[derive(Args)]
#[group(multiple = false)]
pub(crate) struct LoginArgs {
    /// The URL from 'solder access new'. Omit it to keep the secret out of your shell history:
    /// Solder then prompts for the URL or reads it from standard input.
    #[arg(hide = true)]
    url: Option<String>,
    /// Replace the saved list of boards. To get the new list, Solder trusts any board with a
    /// certificate from the cluster's CA, this time only. Use this if a command reports that it
    /// knows none of the boards.
    #[arg(long)]
    forget_boards: bool,
    /// List the saved logins, without their secrets.
    #[arg(long)]
    list: bool,
    /// Select a saved login for later commands. If several clusters have a login with this name,
    /// give NAME@CLUSTER as in the list, or NAME@ADDRESS with a board's address.
    #[arg(long = "use", value_name = "NAME")]
    select: Option<String>,
}

#[derive(Args)]
pub(crate) struct LogoutArgs {
    /// The login to delete, as for 'solder login --use' [default: the selected login].
    name: Option<String>,
}

#[derive(Serialize)]
struct LoginReport<'a> {
    /// The name of the access token.
    name: &'a str,
    boards: &'a [String],
    ca_file: String,
    /// The secret for `Authorization: Bearer`. The text report leaves it out.
    token: &'a str,
}

impl Report for LoginReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!(
            "logged in to the cluster at {} as {}. Commands on this machine now use this cluster",
            self.boards.join(", "),
            self.name
        ));
    }
}

#[derive(Serialize)]
struct BoardsReport<'a> {
    boards: &'a [String],
}

impl Report for BoardsReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("updated the list of boards: {}", self.boards.join(", ")));
    }

    fn write_unchanged(&self, output: &mut Output, _: Format) {
        output.line(format_args!("the list of boards is up to date: {}", self.boards.join(", ")));
    }
}

#[derive(Serialize)]
struct ListReport<'a> {
    logins: Vec<ListedLogin<'a>>,
}

#[derive(Serialize)]
struct ListedLogin<'a> {
    /// `NAME@CLUSTER`.
    login: String,
    name: &'a str,
    selected: bool,
    boards: &'a [String],
}

impl Report for ListReport<'_> {
    fn write_text(&self, output: &mut Output, format: Format) {
        if self.logins.is_empty() {
            errln!("There are no logins. To add one, run `solder login`");
            return;
        }

        let mut rows = vec![["LOGIN", "SELECTED", "BOARDS"].map(str::to_owned)];
        for listed in &self.logins {
            let selected = if listed.selected { "yes" } else { "no" };
            rows.push([listed.login.clone(), selected.to_owned(), listed.boards.join(", ")]);
        }
        output.list(&rows, format);
    }
}

#[derive(Serialize)]
struct SelectReport {
    selected: String,
}

impl Report for SelectReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("commands on this machine now use {}", self.selected));
    }

    fn write_unchanged(&self, output: &mut Output, _: Format) {
        output.line(format_args!("commands on this machine already use {}", self.selected));
    }
}

#[derive(Serialize)]
struct LogoutReport {
    logged_out: bool,
    deleted: Option<String>,
    /// The login that commands use from now on.
    selected: Option<String>,
}

impl Report for LogoutReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        match &self.deleted {
            Some(login) => output.line(format_args!(
                "logged out of {login}. To also revoke the access token, run `solder access \
                 revoke` on a board"
            )),
            None => output.line("found no login to delete. See `solder login --list`"),
        }
        if let Some(login) = &self.selected {
            output.line(format_args!("commands on this machine use {login}"));
        }
    }
}

pub(crate) fn run(args: LoginArgs, globals: &GlobalArgs, printer: Printer) -> CliResult {
    match args {
        LoginArgs { forget_boards: true, .. } => forget_boards(globals, printer),
        LoginArgs { list: true, .. } => list(printer),
        LoginArgs { select: Some(name), .. } => select(&name, printer),
        LoginArgs { url, .. } => log_in(url, globals, printer),
    }
}

/// Reads an access token's URL, checks the cluster's CA against the URL's fingerprint ("pin"), and
/// saves and selects the login.
fn log_in(url: Option<String>, globals: &GlobalArgs, printer: Printer) -> CliResult {
    let prompt = "Login URL (run `solder access new` on a board)";
    let given = prompt::secret_url(url, prompt, |text| AccessUrl::parse(text).is_ok())?;
    let url = AccessUrl::parse(&given).map_err(|error| invalid_url(&given, error))?;

    let (login, ca) = async_io::block_on(connect(&url, globals))?;
    let (previous, changed) = SavedLogins::update(|saved| {
        let previous = saved.selected().filter(|old| !login.replaces(old)).map(Login::full_name);
        Ok((previous, saved.select(login.clone(), Some(&ca))))
    })?;

    let name = login.name();
    let boards = login.boards();
    let ca_file = SavedLogins::ca_path()?.display().to_string();
    let token = &url.credential.to_token();
    printer
        .print_change(&LoginReport { name, boards, ca_file: ca_file.clone(), token }, changed)?;
    errln!(
        "with curl: curl --cacert {ca_file} -u {name}:{} https://{}/kv/KEY\nwith other programs: \
         send the token {token} in the Authorization header\nto log out, run `solder logout`",
        url.credential.secret.expose_hex(),
        boards[0]
    );
    if let Some(previous) = previous {
        errln!("to return to your previous login, run `solder login --use {previous}`");
    }
    Ok(())
}

/// Adds advice if `given` is a token or a name. The message omits `given`, which may be a secret.
fn invalid_url(given: &str, error: AccessUrlError) -> CliError {
    let advice = if given.is_empty() || given.contains(['/', '#']) {
        ""
    } else if Credential::from_header(given.as_bytes()).is_some() {
        "\nTo use a token file, pass its content to any command with --user or SOLDER_USER"
    } else {
        "\nTo select a saved login, run `solder login --use NAME`. See `solder login --list`"
    };
    CliError::other(format!("{error}{advice}")).with_code(ErrorCode::InvalidInput)
}

/// Discards the saved key hashes and fetches them again, trusting only the CA, as a new login
/// would.
fn forget_boards(globals: &GlobalArgs, printer: Printer) -> CliResult {
    let old = SavedLogins::login_for_command(globals.login_name.as_deref())?.ok_or_else(|| {
        CliError::other("not logged in. Run `solder login`").with_code(ErrorCode::LoginRequired)
    })?;

    let (login, _) = async_io::block_on(connect(old.url(), globals))?;
    SavedLogins::update(|saved| {
        saved.replace_boards(&login);
        Ok(())
    })?;
    printer.print_change(&BoardsReport { boards: login.boards() }, login != old)
}

/// Returns a login that knows the cluster's current boards, and the cluster's CA certificate.
async fn connect(url: &AccessUrl, globals: &GlobalArgs) -> CliResult<(Login, Vec<u8>)> {
    let client = Client::new(globals.options(endpoints(url)?));
    let ca = access_ca::with_fingerprint(&client, &url.pin).await?;
    let members = client.known_members().await?;
    Ok((Login::new(url.clone()).with_members(&members), ca))
}

fn list(printer: Printer) -> CliResult {
    let saved = SavedLogins::load()?;
    let logins = saved.all().map(|login| ListedLogin {
        login: login.full_name(),
        name: login.name(),
        selected: saved.selected() == Some(login),
        boards: login.boards(),
    });
    printer.print(&ListReport { logins: logins.collect() })
}

fn select(name: &str, printer: Printer) -> CliResult {
    let (selected, changed) = SavedLogins::update(|saved| {
        let login = saved.get(name)?;
        Ok((login.full_name(), saved.select(login, None)))
    })?;
    printer.print_change(&SelectReport { selected }, changed)
}

pub(crate) fn logout(args: LogoutArgs, globals: &GlobalArgs, printer: Printer) -> CliResult {
    let name = args.name.or_else(|| globals.login_name.clone());
    let report = SavedLogins::update(|saved| {
        let login = match &name {
            Some(name) => saved.find(name)?,
            None => saved.selected().cloned(),
        };
        if let Some(login) = &login {
            saved.remove(login);
        }

        Ok(LogoutReport {
            logged_out: true,
            deleted: login.as_ref().map(Login::full_name),
            selected: saved.selected().map(Login::full_name),
        })
    })?;
    printer.print_change(&report, report.deleted.is_some())
}
