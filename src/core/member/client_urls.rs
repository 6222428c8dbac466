//! Determines and publishes this member's client URLs, as shown by `member list`.
//!
//! A wildcard URL (`http://0.0.0.0:2379`) is published with the board's current address. If the
//! router assigns a new address, the member publishes the URL again, which costs one Raft log
//! entry.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use solder_base::input::Url;
use solder_base::signal::within;
use solder_base::system::is_own_address;
use solder_datadir::board::{Options, distinct, primary_address, primary_ipv4};
use solder_engine::Control;

use crate::Member;

/// How often to check the system's addresses. The check sends no packets.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Replaces wildcard hosts in the configured URLs with `primary_address`, the address that most
/// other hosts see.
pub fn client_urls(configured: &[String]) -> Vec<String> {
    resolve_wildcards(configured, primary_address(), primary_ipv4())
}

/// The URLs to publish at startup. Keeps the already published URLs (`current`) if they still point
/// to this board. A restart then writes nothing to the Raft log, even if the board has several
/// addresses.
fn initial_urls(configured: &[String], current: &[String]) -> Vec<String> {
    if is_still_valid(configured, current) { current.to_vec() } else { client_urls(configured) }
}

/// Returns whether `published` is `configured`, resolved with an address that this board still has.
fn is_still_valid(configured: &[String], published: &[String]) -> bool {
    let Some(address) = published.iter().find_map(|url| host_address(url)) else { return false };
    if address.is_unspecified() || !is_own_address(address) {
        return false;
    }

    resolve_wildcards(configured, Some(address), None) == published
}

/// The host of `url`, if it is an IP address.
fn host_address(url: &str) -> Option<IpAddr> {
    let url = Url::parse(url).ok()?;
    url.host.parse().ok()
}

/// Resolves wildcard URLs. `primary` is this board's preferred address, and `v4` its IPv4 address.
/// If the board has no network, `localhost` is used.
fn resolve_wildcards(
    configured: &[String],
    primary: Option<IpAddr>,
    v4: Option<Ipv4Addr>,
) -> Vec<String> {
    // A listener on 0.0.0.0 accepts only IPv4.
    let v4 = match primary {
        Some(IpAddr::V4(_)) => primary,
        _ => v4.map(IpAddr::V4),
    };

    let resolved = configured.iter().map(|url| match parse_wildcard(url) {
        Some(wildcard) if wildcard.host == "0.0.0.0" => with_host(wildcard, v4),
        Some(wildcard) => with_host(wildcard, primary),
        None => url.clone(),
    });
    distinct(resolved)
}

fn with_host(url: Url, address: Option<IpAddr>) -> String {
    let host = match address {
        Some(address) => address.to_string(),
        None => "localhost".to_owned(),
    };
    Url { host, ..url }.to_string()
}

/// Parses `url` if its host is a wildcard address.
fn parse_wildcard(url: &str) -> Option<Url> {
    Url::parse(url).ok().filter(Url::is_unspecified)
}

/// The URLs to publish, before wildcards are resolved. If clients have access tokens and all
/// configured URLs are loopback URLs, returns the HTTPS URL instead.
fn configured_urls(options: &Options, has_client_tokens: bool) -> Vec<String> {
    let is_public =
        options.client_urls.iter().any(|url| Url::parse(url).is_ok_and(|url| !url.is_loopback()));
    if has_client_tokens && !is_public {
        vec![format!("https://[::]:{}", options.https.port)]
    } else {
        options.client_urls.clone()
    }
}

/// Sets the client URLs at startup.
pub(super) fn initialize(member: &Member) {
    let configured = configured_urls(member.engine.options(), member.auth().has_client_tokens());
    let published = member.engine.member_row(member.id()).unwrap_or_default().client_urls;
    member.engine.control(Control::InitClientUrls(initial_urls(&configured, &published)));
}

/// A background task that republishes this board's client URLs whenever its address changes.
///
/// Without a wildcard, the URLs depend only on whether clients have access tokens, so the task
/// sleeps until that changes. With a wildcard, it also checks the address every `CHECK_INTERVAL`.
/// Publishing unchanged URLs writes nothing.
pub(super) async fn publish(member: &Member) {
    let mut last_address = None;
    let mut last_configured = None;

    loop {
        let has_client_tokens = member.auth().has_client_tokens();
        let configured = configured_urls(member.engine.options(), has_client_tokens);
        let is_reconfigured = last_configured.as_ref().is_some_and(|last| *last != configured);
        last_configured = Some(configured.clone());

        let has_wildcard = configured.iter().any(|url| parse_wildcard(url).is_some());
        if !has_wildcard {
            member.engine.control(Control::SetClientUrls(configured));
            member.auth().wait_client_tokens(!has_client_tokens).await;
            continue;
        }

        if is_reconfigured {
            // The URLs to publish have changed, although the address has not.
            member.engine.control(Control::SetClientUrls(client_urls(&configured)));
        }

        // Require the same address in two consecutive checks, so that a briefly unplugged cable is
        // ignored.
        let address = member.membership().own_address();
        if address.is_some() && address == last_address {
            let urls = resolve_wildcards(&configured, address, primary_ipv4());
            member.engine.control(Control::SetClientUrls(urls));
        }
        last_address = address;

        within(CHECK_INTERVAL, member.auth().wait_client_tokens(!has_client_tokens)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const V4: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 5);

    fn resolve(configured: &[&str], primary: Option<IpAddr>, v4: Option<Ipv4Addr>) -> Vec<String> {
        let configured: Vec<String> = configured.iter().map(ToString::to_string).collect();
        resolve_wildcards(&configured, primary, v4)
    }

    #[test]
    fn wildcards_resolve_to_an_address_that_the_listener_accepts() {
        let v6 = "fd00::5".parse().expect("an address");
        let any_v4 = "http://0.0.0.0:2379";
        let any_v6 = "http://[::]:2379";

        assert_eq!(resolve(&[any_v4, any_v6], Some(V4.into()), Some(V4)), ["http://10.0.0.5:2379"]);
        assert_eq!(resolve(&[any_v4], Some(v6), Some(V4)), ["http://10.0.0.5:2379"]);
        assert_eq!(resolve(&[any_v6], Some(v6), None), ["http://[fd00::5]:2379"]);
        assert_eq!(resolve(&[any_v4, any_v6], None, None), ["http://localhost:2379"]);
    }

    #[test]
    fn other_urls_stay_as_configured() {
        let configured = ["http://localhost:2379", "http://kitchen.lan:80"];

        assert_eq!(resolve(&configured, Some(V4.into()), Some(V4)), configured);
    }

    #[test]
    fn published_urls_are_kept_while_they_point_to_this_board() {
        let urls = |text: &str| vec![text.to_owned()];
        let configured = urls("http://0.0.0.0:2379");
        let own = urls("http://127.0.0.2:2379");

        assert_eq!(initial_urls(&configured, &own), own);

        for other in [
            "http://192.0.2.7:2379",
            "http://127.0.0.2:80",
            "http://kitchen:2379",
            "http://0.0.0.0:2379",
        ] {
            let initial = initial_urls(&configured, &urls(other));
            assert_eq!(initial, client_urls(&configured), "{other}");
        }

        assert_eq!(initial_urls(&own, &urls("http://127.0.0.3:2379")), own, "another URL is set");
    }
}
