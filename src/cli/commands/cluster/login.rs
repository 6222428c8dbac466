//! `login` and `logout`: save and delete the access token that commands on this machine use to
//! reach a cluster.

use clap::Args;
use serde::Serialize;
use solder_base::tls::sha256;
use solder_client::client::Client;
use solder_client::rpc::KnownMembersResponse;
use solder_cluster::access::AccessUrl;

use crate::support::login::{Login, endpoints};
use crate::support::prompt;
use crate::{CliError, CliResult, ErrorCode, Format, GlobalArgs, Output, Printer, Report};

#[derive(Args)]
pub(crate) struct LoginArgs {
    /// The URL from 'solder access new'. Omit it to keep the secret out of your shell history:
    /// Solder then prompts for the URL or reads it from standard input.
    #[arg(hide = true)]
    url: Option<String>,
    /// Replace the saved list of boards. To get the new list, Solder trusts any board with a
    /// certificate from the cluster's CA, this time only. Use this after all boards were restored
    /// or replaced.
    #[arg(long, conflicts_with = "url")]
    forget_boards: bool,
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
}

#[derive(Serialize)]
struct LogoutReport {
    logged_out: bool,
}

impl Report for LogoutReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(
            "logged out. To also revoke the access token, run `solder access revoke` on a board",
        );
    }
}

/// Discards the saved key hashes and fetches them again, trusting only the CA, as a new login
/// would.
fn forget_boards(globals: &GlobalArgs, printer: Printer) -> CliResult {
    let login = Login::load()?.ok_or_else(|| {
        CliError::other("not logged in. Run `solder login`").with_code(ErrorCode::LoginRequired)
    })?;
    let login = login.without_keys();
    let url = login.url()?;

    let (list, ca) = async_io::block_on(fetch_cluster(&url, globals))?;
    let login = login.with_members(&list);
    login.save(&ca)?;
    printer.print(&BoardsReport { boards: &login.boards })
}

/// Reads an access token's URL, checks the cluster's CA against the URL's fingerprint ("pin"), and
/// saves the login.
pub(crate) fn run(args: LoginArgs, globals: &GlobalArgs, printer: Printer) -> CliResult {
    if args.forget_boards {
        return forget_boards(globals, printer);
    }

    let prompt = "Login URL (run `solder access new` on a board)";
    let given = prompt::secret_url(args.url, prompt, |text| AccessUrl::parse(text).is_ok())?;
    let url = AccessUrl::parse(&given)
        .map_err(|error| CliError::other(error).with_code(ErrorCode::InvalidInput))?;

    let (list, ca) = async_io::block_on(fetch_cluster(&url, globals))?;
    let login = Login::new(&url, &given).with_members(&list);
    let ca_path = login.save(&ca)?;

    let board = &login.boards[0];
    let credential = &url.credential;
    let ca_file = ca_path.display().to_string();
    let token = &credential.to_token();
    printer.print(&LoginReport {
        name: &credential.name,
        boards: &login.boards,
        ca_file,
        token,
    })?;
    errln!(
        "with curl: curl --cacert {} -u {}:{} https://{board}/kv/KEY\nwith other programs: send \
         the token {token} in the Authorization header\nto log out, run `solder logout`",
        ca_path.display(),
        credential.name,
        credential.secret.expose_hex()
    );
    Ok(())
}

/// Fetches the cluster's members and its CA certificate.
async fn fetch_cluster(
    url: &AccessUrl,
    globals: &GlobalArgs,
) -> CliResult<(KnownMembersResponse, Vec<u8>)> {
    let client = Client::new(globals.options(endpoints(url)?));
    let chain = client.certificates().await?;
    let ca = chain.into_iter().find(|der| sha256(der) == url.pin);
    let ca = ca.ok_or_else(|| {
        CliError::other("the board's certificates do not match the fingerprint in the URL")
            .with_code(ErrorCode::Certificate)
    })?;
    Ok((client.known_members().await?, ca))
}

pub(crate) fn logout(printer: Printer) -> CliResult {
    Login::delete()?;
    printer.print(&LogoutReport { logged_out: true })
}
