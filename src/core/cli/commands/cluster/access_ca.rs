//! Fetches the certificate of the cluster's CA, which boards of all versions send in the TLS
//! handshake.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_auth::AccessUrl;
use solder_base::system::is_own_address;
use solder_base::tls::{Trust, key_history, sha256};
use solder_client::client::{Client, Endpoint};

use crate::{CliError, CliResult, ErrorCode, Session};

/// Boards start to serve HTTPS with the first token, and retry a failed start after 10 seconds.
const HTTPS_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the CA certificate in DER. `url` is that of a new token, whose fingerprint verifies any
/// board. Without it, only the boards that the session already relies on are asked.
pub(super) async fn fetch(session: &Session, url: Option<&AccessUrl>) -> CliResult<Vec<u8>> {
    let client = Client::new(session.globals.options(endpoints(session, url).await?));

    let started = Instant::now();
    loop {
        let ca = match url {
            Some(url) => with_fingerprint(&client, &url.pin).await,
            None => last_issuer(&client).await,
        };
        if ca.is_ok() || started.elapsed() >= HTTPS_TIMEOUT {
            return ca;
        }
        Timer::after(POLL_INTERVAL).await;
    }
}

/// Returns the certificate in the board's chain that has this SHA-256.
pub(super) async fn with_fingerprint(client: &Client, pin: &[u8; 32]) -> CliResult<Vec<u8>> {
    let chain = client.certificates().await?;
    chain.into_iter().find(|der| sha256(der) == *pin).ok_or_else(|| {
        CliError::other("the board's certificates do not match the fingerprint in the URL")
            .with_code(ErrorCode::Certificate)
    })
}

/// Returns the last certificate in the board's chain, apart from key handovers.
async fn last_issuer(client: &Client) -> CliResult<Vec<u8>> {
    let chain: Vec<_> = client.certificates().await?.into_iter().map(Into::into).collect();
    let (leaf, rest) =
        chain.split_first().ok_or_else(|| CliError::other("the board sent no certificate"))?;

    let handovers = key_history(leaf, rest)?.len() - 1;
    Ok(chain[rest.len() - handovers].to_vec())
}

async fn endpoints(session: &Session, url: Option<&AccessUrl>) -> CliResult<Vec<Endpoint>> {
    let (mut endpoints, plain): (Vec<_>, Vec<_>) =
        session.endpoints().iter().cloned().partition(Endpoint::is_tls);

    // A board serves HTTPS on the port of plain HTTP, unless it has a separate https:// URL. An
    // unverified handshake with these addresses is as trustworthy as the session's plain HTTP.
    let mut addresses = resolve(&plain).await;
    if !plain.is_empty() {
        addresses.extend(local_https_addresses(&session.client).await?);
    }
    let mut hosts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    hosts.extend(url.iter().flat_map(|url| url.hosts.clone()));

    // No request is sent, so the certificate need not match the address.
    let security = Arc::new(session.globals.security(&Trust::Any, None)?);
    for host in hosts {
        let endpoint: Endpoint = format!("https://{host}").parse().map_err(CliError::other)?;
        endpoints.push(endpoint.secured(&security));
    }

    if endpoints.is_empty() {
        return Err(CliError::other("cannot resolve the board's name. Check --endpoints"));
    }
    Ok(endpoints)
}

/// The addresses of this machine on which the responding board has published that it serves HTTPS.
async fn local_https_addresses(client: &Client) -> CliResult<Vec<SocketAddr>> {
    let list = client.known_members().await?;
    let own_id = list.header.as_ref().map(|header| header.member_id);
    let own = list.members.iter().filter(|member| Some(member.id) == own_id);

    let urls = own.flat_map(|member| &member.client_urls);
    let published: Vec<Endpoint> =
        urls.filter_map(|url| url.parse().ok()).filter(Endpoint::is_tls).collect();

    let mut addresses = resolve(&published).await;
    addresses.retain(|address| is_own_address(address.ip()));
    Ok(addresses)
}

/// Skips unix sockets, and names that cannot be resolved.
async fn resolve(endpoints: &[Endpoint]) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for endpoint in endpoints.iter().filter(|endpoint| endpoint.socket_path().is_none()) {
        addresses.extend(endpoint.resolve().await.unwrap_or_default());
    }
    addresses
}
