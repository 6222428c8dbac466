//! The common part of all client commands: a client, and output.

use std::ffi::OsString;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::zip;
use solder_auth::AccessUrl;
use solder_base::signal::within;
use solder_base::system::{is_own_address, local_server};
use solder_base::types::{Bytes, KeyRange};
use solder_client::client::{Client, ClientError, Endpoint, Options};
use solder_client::internal::ErrorKind;
use solder_client::rpc::{Condition, MemberListResponse, RangeRequest, RangeResponse};

use super::error::needs_diagnosis;
use super::login::{self, Login};
use super::saved_logins::SavedLogins;
use crate::output::error_format;
use crate::output::print::Style;
use crate::{CliError, CliResult, Format, GlobalArgs, Output, Printer, Response, store};

/// What a client command needs to send requests and print responses.
pub struct Session {
    /// The saved `solder login`, if the endpoints come from it.
    login: Option<Login>,
    pub client: Client,
    pub style: Style,
    pub globals: GlobalArgs,
    /// etcdctl mode: the binary was invoked as `etcdctl`, so commands send, print and accept only
    /// what etcdctl does.
    pub(crate) as_etcdctl: bool,
}

impl Session {
    /// Chooses the endpoints and creates the client. If `needs_server`, fails when it is unclear
    /// which server to use.
    ///
    /// The endpoints come from `--endpoints`, or else from the saved login, or else from the server
    /// on this board. A command that needs no server ignores the login and never prompts for a
    /// password.
    pub fn new(globals: GlobalArgs, needs_server: bool, as_etcdctl: bool) -> CliResult<Session> {
        let style = globals.style()?;

        let saved_login = if needs_server {
            SavedLogins::login_for_command(globals.login_name.as_deref())?
        } else {
            None
        };
        let (endpoints, login) = if !globals.endpoints.is_empty() {
            // The login supplies at most the TLS settings and credentials for these endpoints.
            (globals.resolve_endpoints(saved_login)?, None)
        } else if let Some(login) = saved_login {
            (login.endpoints()?, Some(login))
        } else if needs_server {
            (vec![local_server()?], None)
        } else {
            (vec![endpoint(local_server::DEFAULT_ADDRESS)?], None)
        };
        let authorization = if needs_server { globals.authorization()? } else { None };

        Ok(Session {
            login,
            client: Client::new(Options { authorization, ..globals.options(endpoints) }),
            style,
            as_etcdctl,
            globals,
        })
    }

    /// Adds TLS settings to endpoints that members have published. Reuses this client's TLS
    /// settings if it has any, and otherwise uses the access token of the local board.
    pub(crate) async fn with_security(&self, endpoints: Vec<Endpoint>) -> Vec<Endpoint> {
        if !endpoints.iter().any(Endpoint::is_tls) {
            return endpoints;
        }

        let mut security = self.endpoints().iter().find_map(Endpoint::shared_security);
        if security.is_none()
            && let Ok(own) = self.client.access_own().await
            && let Ok(url) = AccessUrl::parse(&own.url)
        {
            security = login::security(&url).ok().map(Arc::new);
        }

        let Some(security) = security else { return endpoints };
        endpoints.into_iter().map(|endpoint| endpoint.secured(&security)).collect()
    }

    pub fn endpoints(&self) -> &[Endpoint] {
        &self.client.options().endpoints
    }

    /// The endpoints separated by spaces, for messages.
    pub fn endpoint_list(&self) -> String {
        self.endpoints().iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    /// Whether the endpoints come from `solder login`, in which case any of them is acceptable.
    pub(crate) fn has_login(&self) -> bool {
        self.login.is_some()
    }

    /// Lists the members. Without a leader, returns the responding board's local view and prints a
    /// warning.
    pub(crate) async fn members(&self) -> Result<MemberListResponse, ClientError> {
        let (list, is_local_view) = self.client.members().await?;
        if is_local_view {
            self.warn_local_view("members").await;
        }
        Ok(list)
    }

    /// Adds a hint to a connection error if the endpoints come from `solder login`. The login may
    /// be long forgotten, or this machine may itself be a board.
    pub(crate) fn add_login_hint(&self, error: CliError) -> CliError {
        let is_unreachable = matches!(error.cause(), Some(ClientError::Unreachable(_)));
        // A certificate error has its own advice.
        if !is_unreachable || !self.has_login() || error.kind().is_server_certificate() {
            return error;
        }

        error.map_message(|message| {
            format!(
                "{message} (these boards were saved by `solder login`. To use other boards, see \
                 `solder login --list`, pass --endpoints, or run `solder logout`)"
            )
        })
    }

    /// Reads a range. Without a leader, falls back to a serializable read and prints a warning.
    /// `what` names the keys in that warning, for example "services".
    pub async fn range(&self, range: KeyRange, what: &str) -> CliResult<RangeResponse> {
        let read_error = |error| CliError::from(error).of_read();
        let request = store::range_at(range, 0);
        match self.client.range(&request).await {
            Err(error) if needs_diagnosis(&error) => {
                let local = RangeRequest { serializable: true, ..request };
                let last_known = self.client.range(&local).await.map_err(|_| read_error(error))?;
                self.warn_local_view(what).await;
                Ok(last_known)
            }
            response => response.map_err(read_error),
        }
    }

    /// Updates the saved list of boards, and stops trusting removed boards. Call this after a
    /// successful command. Errors are ignored, because the old list is still usable.
    pub(crate) async fn refresh_login(&self) {
        let Some(login) = &self.login else { return };
        let Ok(list) = self.client.known_members().await else { return };

        if login.clone().with_members(&list) != *login {
            let _ = SavedLogins::update(|saved| {
                saved.learn_members(login, &list);
                Ok(())
            });
        }
    }

    /// Runs a command. If it fails because the cluster did not respond or lacks voters, queries the
    /// endpoints and appends the diagnosis to the error.
    pub(crate) async fn run_diagnosed(
        &self,
        command: impl Future<Output = CliResult>,
    ) -> CliResult {
        let error = match command.await {
            Err(error) if error.needs_diagnosis => error,
            done => return done,
        };

        let (diagnosis, lacks_quorum) = zip(self.diagnose(error.kind()), self.lacks_quorum()).await;
        let error = if lacks_quorum { error.without_quorum() } else { error };
        match diagnosis {
            Some(diagnosis) => Err(error.with_explanation(&diagnosis)),
            None => Err(error),
        }
    }

    /// Whether the board reports that it cannot commit writes. Only an error's code depends on
    /// this, so the board is not asked if errors are text.
    async fn lacks_quorum(&self) -> bool {
        const TIMEOUT: Duration = Duration::from_secs(2);

        if !error_format::is_json() {
            return false;
        }
        match within(TIMEOUT, self.client.conditions()).await {
            Some(Ok(conditions)) => conditions.iter().any(Condition::blocks_writes),
            _ => false,
        }
    }

    /// Asks the endpoints why a request has failed with an error of this kind.
    async fn diagnose(&self, kind: ErrorKind) -> Option<String> {
        if kind.lacks_voters()
            && let Some(missing) = self.client.missing_voters().await
        {
            return Some(missing);
        }
        if let Some(reason) = self.client.why().await {
            return Some(reason);
        }

        // No voter is missing, but etcd rejects membership changes until all voters have been
        // connected for 5 seconds.
        let is_early = kind == ErrorKind::UnhealthyCluster;
        is_early.then(|| "the voters connected only a few seconds ago. Try again in 5 s".to_owned())
    }

    /// Warns that the output is only one board's view, and why.
    pub(crate) async fn warn_local_view(&self, what: &str) {
        let reason = self.client.why().await;
        let reason = reason.as_deref().unwrap_or("the cluster did not respond in time");
        errln!(
            "Warning: showing this board's local view of the {what}, which may be out of date: \
             {reason}"
        );
    }

    pub fn printer(&self) -> Printer {
        Printer::new(self.style.format)
    }

    /// The printer for a result that etcdctl prints as text in every format.
    pub(crate) fn etcdctl_text_printer(&self) -> Printer {
        if self.as_etcdctl { Printer::new(Format::Simple) } else { self.printer() }
    }

    /// Whether a result that has no table appears in the `simple` format.
    pub(crate) fn prints_plain_text(&self) -> bool {
        let format = self.style.format;
        format == Format::Simple || (format == Format::Table && !self.as_etcdctl)
    }

    /// Prints a response in one of etcdctl's formats, and flushes standard output.
    ///
    /// etcdctl makes a change and then fails if it cannot print the response in the format. Solder
    /// uses the `simple` format instead.
    pub(crate) fn print(&self, response: &Response<'_>) -> CliResult {
        if self.as_etcdctl && self.style.format == Format::Table && response.lacks_etcdctl_table() {
            return Err(Format::Table.unsupported());
        }

        let text = match self.style.render(response) {
            Err(_) if response.reports_change() && !self.as_etcdctl => {
                Style { format: Format::Simple, ..self.style }.render(response)?
            }
            rendered => rendered?,
        };
        Output::stdout().bytes(&text);
        Ok(())
    }

    /// Like `Printer::print_change`, for a response in one of etcdctl's formats.
    pub(crate) fn print_change(&self, response: &Response<'_>, changed: bool) -> CliResult {
        if self.as_etcdctl || self.style.format != Format::Json {
            return self.print(response);
        }
        outln!("{}", self.style.render_change(response, changed));
        Ok(())
    }

    /// Prints a hint about an empty list to standard error, unless the output format is meant for
    /// programs.
    pub fn hint_if(&self, is_empty: bool, hint: &str) {
        let is_for_people = matches!(self.style.format, Format::Simple | Format::Table);
        if is_empty && is_for_people && !self.as_etcdctl {
            errln!("{hint}");
        }
    }

    /// Explains a key such as `app/*`, which is probably meant as a pattern.
    pub fn hint_if_wildcard(&self, key: &[u8]) {
        let hint = "Note: * is not a wildcard. Give the start of the keys instead, with --prefix if \
                    the command has that flag.";
        self.hint_if(key.contains(&b'*'), hint);
    }
}

/// Finds the server on this board, which may listen on a non-default address or port.
///
/// The default address wins if it accepts a connection, or if no server has announced an address.
/// Otherwise there must be exactly one announced address. A server announces its address in the
/// name of an abstract Unix socket.
fn local_server() -> CliResult<Endpoint> {
    const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

    // Any user of this machine can announce an address, so only addresses of this machine count.
    let is_local = |address: &SocketAddr| is_own_address(address.ip());
    let announced: Vec<SocketAddr> = local_server::find().into_iter().filter(is_local).collect();
    let use_default = announced.is_empty()
        || TcpStream::connect_timeout(&local_server::DEFAULT_ADDRESS, CONNECT_TIMEOUT).is_ok();

    if use_default {
        return endpoint(local_server::DEFAULT_ADDRESS);
    }
    if let [only] = announced[..] {
        return endpoint(only);
    }

    let addresses: Vec<String> = announced.iter().map(ToString::to_string).collect();
    Err(CliError::usage(format!(
        "several servers are running on this board. Choose one with --endpoints: {}",
        addresses.join(" or ")
    )))
}

fn endpoint(address: SocketAddr) -> CliResult<Endpoint> {
    address.to_string().parse().map_err(CliError::usage)
}

/// The raw bytes of an argument.
pub fn os_bytes(argument: &OsString) -> Bytes {
    argument.as_bytes().into()
}
