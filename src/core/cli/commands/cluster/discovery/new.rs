//! `discovery new`: gets a token from the discovery service and appends a locally generated secret.

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use solder_base::input::url::{Address, UrlParts};
use solder_base::input::{Rounding, ceil_seconds, format_duration};
use solder_base::secret::random_secret;
use solder_base::types::{hex, limits};
use solder_client::client::{ClientError, Endpoint};
use solder_datadir::board;

use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Session, values};

#[derive(Serialize)]
struct DiscoveryReport {
    url: String,
    size: u8,
}

impl Report for DiscoveryReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(&self.url);
    }
}

#[derive(Args)]
pub(crate) struct DiscoveryNewArgs {
    /// Number of boards that start the cluster together, from 1 to 9. More boards can join later.
    #[arg(long, default_value_t = 3, value_name = "N")]
    #[arg(value_parser = values::integer::<u8>(1..=i64::from(limits::DISCOVERY_SIZE_MAX)))]
    size: u8,
    /// Expire the URL after this time. The service counts from now, and the cluster counts from when
    /// its initial boards have joined. With 0, the URL never expires [default: 7d].
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    ttl: Option<Duration>,
}

/// The discovery URL that the service returned: `http://HOST[:PORT]/<token>`.
struct DiscoveryUrl {
    host: String,
    token: String,
}

pub(super) async fn run(args: &DiscoveryNewArgs, session: &Session) -> CliResult {
    let ttl_s = args.ttl.map(ceil_seconds);
    let ttl_parameter = ttl_s.map(|ttl_s| format!("&ttl={ttl_s}")).unwrap_or_default();
    let path = format!("/new?size={}{ttl_parameter}", args.size);
    let body = session.client.request_text("POST", &path).await?;
    let Some(mut url) = DiscoveryUrl::parse(&body) else {
        return Err(CliError::other(
            "the server did not return a discovery URL. It may not be Solder",
        )
        .with_code(ErrorCode::Unsupported));
    };

    let mut warning = None;
    if url.is_loopback() {
        match external_host(&url, session).await {
            Ok(host) => url.host = host,
            Err(reason) => warning = Some(reason),
        }
    }

    let DiscoveryUrl { host, token } = url;
    let secret = hex(random_secret());
    let url = format!("http://{host}/{token}#{secret}");
    session.printer().print_change(&DiscoveryReport { url, size: args.size }, true)?;
    if let Some(warning) = warning {
        errln!("Warning: {warning}");
    }

    let size = args.size;
    let expiry = match ttl_s.unwrap_or(limits::DISCOVERY_TTL_S) {
        0 => "never expires".to_owned(),
        ttl_s => format!("expires in {}", format_duration(ttl_s.unsigned_abs(), Rounding::Down)),
    };
    let boards = if size == 1 { "board" } else { "boards" };
    errln!("Run `solder serve --discovery 'URL'` on {size} {boards}. The URL {expiry}.");
    errln!(
        "Anyone with the URL can join the cluster. The part after the # is a secret that was \
         generated on this machine and never sent."
    );
    Ok(())
}

/// Finds an address that other boards can use for a service that this command reached over
/// loopback. The error explains why other boards cannot reach the service.
async fn external_host(url: &DiscoveryUrl, session: &Session) -> CliResult<String> {
    // Without a network, a second loopback address shows whether the service listens on all.
    let address = board::primary_address();
    let host = url.with_address(address.unwrap_or([127, 0, 0, 2].into()));
    let endpoint: Endpoint = host.parse().map_err(CliError::other)?;

    let path = format!("/{}/_config/size", url.token);
    match session.client.for_endpoint(&endpoint).request_text("GET", &path).await {
        Ok(_) if address.is_none() => Err(CliError::other(format!(
            "other boards cannot reach {}. Replace it in the URL with this board's network address",
            url.host
        ))),
        Ok(_) => Ok(host),
        Err(ClientError::Unreachable(_)) => Err(CliError::other(
            "other boards cannot reach the discovery service, because it listens only on loopback. \
             Start it with --listen-client-urls http://[::]:2379",
        )),
        Err(error) => {
            Err(CliError::other(format!("other boards may be unable to reach {host}: {error}")))
        }
    }
}

impl DiscoveryUrl {
    fn parse(body: &str) -> Option<DiscoveryUrl> {
        let url = UrlParts::split(body.trim());
        let (host, token) = (url.authority, url.path.strip_prefix('/')?);
        let is_token = token.len() == 32 && token.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_host = url.scheme.as_deref() == Some("http") && host.parse::<Endpoint>().is_ok();
        (is_token && is_host)
            .then(|| DiscoveryUrl { host: host.to_owned(), token: token.to_owned() })
    }

    fn is_loopback(&self) -> bool {
        let Ok(endpoint) = self.host.parse::<Endpoint>() else { return false };
        let name = endpoint.name();
        match name.parse::<std::net::IpAddr>() {
            Ok(address) => address.to_canonical().is_loopback(),
            Err(_) => name.eq_ignore_ascii_case("localhost"),
        }
    }

    /// Returns `host:port` with the host replaced by `address`.
    fn with_address(&self, address: std::net::IpAddr) -> String {
        let port = Address::parse(&self.host).and_then(|address| address.port).unwrap_or(80);
        std::net::SocketAddr::new(address, port).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn parses_the_response_of_a_discovery_service() {
        let host = |body: String| DiscoveryUrl::parse(&body).map(|url| url.host);
        assert_eq!(host(format!("http://board:2379/{TOKEN}")).as_deref(), Some("board:2379"));
        assert_eq!(host(format!("http://[fd00::1]:1/{TOKEN}\n")).as_deref(), Some("[fd00::1]:1"));
        for bad in ["", "404 page not found", "http://board/", "http://board/0123#x", "http://a b/"]
        {
            assert_eq!(host(format!("{bad}{TOKEN}x")), None, "{bad}");
        }
        assert_eq!(host(format!("http://a\x1b[2J/{TOKEN}")), None);
    }

    #[test]
    fn hosts_of_this_board() {
        for (host, expected, elsewhere) in [
            ("127.0.0.1:2379", true, "10.0.0.1:2379"),
            ("localhost", true, "10.0.0.1:80"),
            ("[::1]:4000", true, "10.0.0.1:4000"),
            ("10.0.0.9:1", false, "10.0.0.1:1"),
            ("board.local:1", false, "10.0.0.1:1"),
        ] {
            let url = DiscoveryUrl { host: host.to_owned(), token: TOKEN.to_owned() };
            assert_eq!(url.is_loopback(), expected, "{host}");
            assert_eq!(url.with_address([10, 0, 0, 1].into()), elsewhere);
        }
    }
}
