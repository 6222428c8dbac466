//! The extension for the web UI at `/`, which shows boards, devices, services and keys. The HTML,
//! CSS and JavaScript are in `assets/`.
//!
//! ```text
//!   files      /, /page/style.css, ..     embedded static files, which need no credential
//!   login      /page/login                exchanges a one-time code or a password for a cookie
//!   events     /page/events?show=boards   the state and every change, as server-sent events
//!   tree       /page/keys, /page/find     lists and searches keys, one screen at a time
//!   key        /page/key, /page/history   reads, edits and deletes one key
//!   deleted    /page/gone                 deleted keys whose values may still be in the history
//!   failover   /page/onward, /page/keep   one-time codes for failing over to another board
//!   devices    /page/device               switches an output, and waits for its board to confirm
//!              /page/ticket              a ticket for that command
//!              /page/rule                adds, edits, pauses or removes a rule or a limit
//!   services   /page/checks               the checks of one instance
//!              /page/services/web/drain   like `/services/web/drain`, and likewise `undrain`
//!   backup     /page/backup               downloads a snapshot
//!   qr         /page/qr                   encodes a QR code
//!              /page/v3/..                any RPC, with this browser's permissions
//! ```
//!
//! - This crate uses no resources while no browser has the web UI open.
//! - Boards, devices and services are encoded from the types of the cluster's status.
//! - `events` and `failover` renew the login cookie.
//! - Keys are sent in hexadecimal, because they can contain any bytes. All text is sent as JSON,
//!   and the web UI renders it as text, never as HTML.
//! - Cross-origin requests are rejected, regardless of `--cors`. Every change also needs the CSRF
//!   token that the web UI receives from `events`.

mod assets;
mod backup;
mod board_feed;
mod deleted;
#[cfg(feature = "gpio")]
mod devices;
mod events;
mod failover;
mod files;
mod hello;
mod key;
mod login;
mod qr;
mod server;
mod service_feed;
mod tree;

use solder_api::auth::{Caller, Needs};
use solder_api::codec::query::{self, Query};
use solder_api::codec::text::{self, NO_SNIFF, NO_STORE, bad_request, read_json, send_json};
use solder_api::codec::{ApiError, ApiResult, Code, HandlerError, HandlerResult, status};
use solder_api::lists::ListKind;
use solder_api::{Api, Credentials, Extension, ExtensionRoute, calls, overview, strip_segment};
use solder_auth::Need;
use solder_base::secret::random_secret;
use solder_base::signal::Boxed;
use solder_base::types::{Bytes, Error, from_hex, hex};
use solder_http::{Closed, Exchange, RequestClass, ResponseHead};
use solder_service_runtime::InstanceId;
use solder_services::api::{checks, rest};

pub use self::server::WebUi;

/// The request header that carries the CSRF token.
const CSRF_HEADER: &str = "solder-token";

/// A search of the keys or their history, which can take seconds.
const SEARCH_LIST: ListKind = ListKind::unpaced("search");

/// State shared by all browsers that use this server's web UI.
pub struct WebUiApi {
    /// The CSRF token. Other sites cannot read it, so they cannot make changes even if a browser
    /// sends their request.
    csrf_token: String,
    failover: failover::FailoverCodes,
}

impl Default for WebUiApi {
    fn default() -> WebUiApi {
        WebUiApi { csrf_token: hex(random_secret()), failover: failover::FailoverCodes::default() }
    }
}

impl Extension for WebUiApi {
    fn route(&self, exchange: &Exchange<'_>) -> Option<ExtensionRoute> {
        let path = requested_path(exchange)?;

        let class = match path {
            "/device" | "/ticket" => RequestClass::Command,
            "/events" => RequestClass::LongWait,
            _ => overview::request_class(path),
        };
        let credentials =
            if login::is_public(path) { Credentials::None } else { Credentials::Cookie };
        Some(ExtensionRoute::new(credentials, class))
    }

    fn serve<'a>(
        &'a self,
        api: &'a Api,
        caller: &'a Caller,
        exchange: &'a mut Exchange<'_>,
    ) -> Boxed<'a, Result<(), Closed>> {
        let path = requested_path(exchange).expect("the request was claimed").to_owned();
        Box::pin(async move { handle(api, caller, &path, exchange).await })
    }
}

/// Returns what follows `/page`, or `/` if a browser requests that.
fn requested_path<'x>(exchange: &'x Exchange<'_>) -> Option<&'x str> {
    if files::is_requested(exchange) { Some("/") } else { strip_segment(exchange.path(), "/page") }
}

/// Handles a request. `path` is what follows `/page`, or `/`.
async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    if let Some(file) = crate::assets::find(path) {
        return files::send(file, exchange).await;
    }
    if let Err(error) = overview::check_origin(exchange) {
        return text::send_if_error(api, Err(error.into()), exchange).await;
    }

    let result = match exchange.method() {
        "GET" => handle_get(api, caller, path, exchange).await,
        // A browser has no CSRF token before it logs in, and `/keep` comes from another board.
        "POST" if path == "/login" => login::login(api, exchange).await,
        "POST" if path == "/keep" => failover::issue_code(api, caller, exchange).await,
        "POST" if !has_csrf_token(api, exchange) => {
            Err(forbidden("the CSRF token is missing or out of date. Reload the web UI").into())
        }
        "POST" if is_drain(path) => {
            return Box::pin(rest::handle(api, caller, path, exchange)).await;
        }
        "POST" => match calls::find(path) {
            Some(call) => return api.serve_call(call, caller, exchange).await,
            None => handle_post(api, caller, path, exchange).await,
        },
        _ => return text::method_not_allowed(exchange, "GET, POST").await,
    };
    text::send_if_error(api, result, exchange).await
}

async fn handle_get(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    match path {
        "/events" => Box::pin(events::stream(api, caller, exchange)).await,
        // A learner rejects clients, unless the cluster chooses its voters automatically.
        "/keys" | "/find" | "/key" | "/history" | "/gone" if api.member.rejects_clients() => {
            Err(Error::IsLearner.into())
        }
        "/keys" => tree::list(api, caller, exchange).await,
        "/find" => tree::search(api, caller, exchange).await,
        "/key" => key::get(api, caller, exchange).await,
        "/history" => key::history(api, caller, exchange).await,
        "/onward" => Box::pin(failover::list(api, caller, exchange)).await,
        "/gone" => deleted::list(api, caller, exchange).await,
        "/checks" => Box::pin(send_checks(api, caller, exchange)).await,
        "/backup" => Box::pin(backup::download(api, caller, exchange)).await,
        _ => overview::handle_get(api, caller, path, exchange).await,
    }
}

async fn handle_post(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    match path {
        "/change" => key::change(api, caller, exchange).await,
        "/delete" => key::delete(api, caller, exchange).await,
        "/qr" => qr::encode(exchange).await,
        #[cfg(feature = "gpio")]
        "/device" => devices::post_command(api, caller, exchange).await,
        #[cfg(feature = "gpio")]
        "/ticket" => solder_devices::api::routes::send_ticket(api, caller, exchange).await,
        #[cfg(feature = "gpio")]
        "/rule" => Box::pin(devices::post_edit(api, caller, exchange)).await,
        _ => Ok(text::not_found(exchange).await?),
    }
}

fn is_drain(path: &str) -> bool {
    let action = path.strip_prefix("/services/").and_then(|rest| rest.split_once('/'));
    matches!(action, Some((name, "drain" | "undrain")) if !name.is_empty())
}

async fn send_checks(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["service", "board", "id"])?;
    let param = |name| query.first(name).unwrap_or_default();

    let id = InstanceId::new(param("service"), param("id"));
    let checks = checks::fetch(api, caller, param("board"), &id).await?;
    send_json(exchange, serde_json::json!({ "checks": checks })).await
}

fn forbidden(reason: &'static str) -> ApiError {
    ApiError::new(Code::PermissionDenied, reason)
}

fn has_csrf_token(api: &Api, exchange: &Exchange<'_>) -> bool {
    exchange.header(CSRF_HEADER) == Some(api.extension::<WebUiApi>().csrf_token.as_bytes())
}

fn decode_hex_key(digits: &str) -> ApiResult<Bytes> {
    let mut key = Vec::with_capacity(digits.len() / 2);
    for pair in digits.as_bytes().chunks(2) {
        let Some([byte]) = str::from_utf8(pair).ok().and_then(from_hex::<1>) else {
            return Err(bad_request("the key must be in hexadecimal"));
        };
        key.push(byte);
    }
    Ok(Bytes::from(key))
}

/// Decodes a hexadecimal key from the query. A missing parameter is the empty key.
fn key_param(query: &Query, name: &str) -> ApiResult<Bytes> {
    decode_hex_key(query.first(name).unwrap_or_default())
}

/// Returns the folder to show for the parameter `below`, and the prefixes in it that the client may
/// read. If there is only one such prefix, its folder is shown instead of the requested folder.
async fn open_folder(api: &Api, caller: &Caller, query: &Query) -> ApiResult<(Bytes, Vec<Bytes>)> {
    let requested = key_param(query, "below")?;
    let readable = api.readable_under(caller, &requested).await?;

    // A prefix can end in the middle of a name, as `app` does for `apple`.
    let prefix = if let [only] = &readable[..] { only } else { &requested };
    let folder_len = prefix.iter().rposition(|&byte| byte == b'/').map_or(0, |slash| slash + 1);
    Ok((Bytes::from(&prefix[..folder_len]), readable))
}
