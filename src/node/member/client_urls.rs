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

use super::Member;
use crate::board::addresses::{distinct, primary_address, primary_ipv4};
use crate::board::options::Options;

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
    let address = current.iter().find_map(|url| Url::parse(url).ok()?.host.parse().ok());
    let is_local = |address: &IpAddr| !address.is_unspecified() && is_own_address(*address);
    let v4 = |address| if let IpAddr::V4(address) = address { Some(address) } else { None };
    let resolved = address
        .filter(is_local)
        .map(|address| resolve_wildcards(configured, Some(address), v4(address)));
    resolved.filter(|resolved| resolved == current).unwrap_or_else(|| client_urls(configured))
}

/// Resolves wildcard URLs. `primary` is this board's preferred address, and `v4` its IPv4 address.
/// If the board has no network, `localhost` is used.
fn resolve_wildcards(
    configured: &[String],
    primary: Option<IpAddr>,
    v4: Option<Ipv4Addr>,
) -> Vec<String> {
    let v4 = primary.filter(IpAddr::is_ipv4).or(v4.map(IpAddr::V4));
    distinct(configured.iter().map(|url| match parse_wildcard(url) {
        Some(url) if url.host == "0.0.0.0" => with_host(url, v4),
        Some(url) => with_host(url, primary),
        None => url.clone(),
    }))
}

fn with_host(url: Url, address: Option<IpAddr>) -> String {
    Url {
        host: address.map_or_else(|| "localhost".to_owned(), |address| address.to_string()),
        ..url
    }
    .to_string()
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
    member.engine.init_client_urls(initial_urls(&configured, &published));
}

/// A background task that republishes this board's client URLs whenever its address changes.
///
/// Without a wildcard, the URLs depend only on whether clients have access tokens, so the task
/// sleeps until that changes. With a wildcard, it also checks the address every `CHECK_INTERVAL`.
pub(super) async fn publish(member: &Member) {
    let (mut last_address, mut last_configured) = (None, None);
    loop {
        let has_client_tokens = member.auth().has_client_tokens();
        let configured = configured_urls(member.engine.options(), has_client_tokens);
        if !configured.iter().any(|url| parse_wildcard(url).is_some()) {
            last_configured = Some(configured.clone());
            member.engine.publish_client_urls(configured);
            member.auth().wait_client_tokens(!has_client_tokens).await;
            continue;
        }
        if last_configured.replace(configured.clone()).is_some_and(|before| before != configured) {
            // The URLs to publish have changed, although the address has not.
            member.engine.publish_client_urls(client_urls(&configured));
        }
        let address = member.membership().own_address();
        // Require the same address in two consecutive checks, so that a briefly unplugged cable is
        // ignored.
        if address.is_some() && address == last_address {
            let urls = resolve_wildcards(&configured, address, primary_ipv4());
            member.engine.publish_client_urls(urls);
        }
        last_address = address;
        within(CHECK_INTERVAL, member.auth().wait_client_tokens(!has_client_tokens)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_addresses_are_published_as_one_that_leads_here() {
        let (v4, v6) = (Ipv4Addr::new(10, 0, 0, 5), "fd00::5".parse().expect("an address"));
        let of = |configured: &[&str], primary: Option<IpAddr>, v4| {
            resolve_wildcards(
                &configured.iter().map(ToString::to_string).collect::<Vec<_>>(),
                primary,
                v4,
            )
            .join(" ")
        };
        let all = ["http://0.0.0.0:2379", "http://[::]:2379"];
        assert_eq!(of(&all, Some(v4.into()), Some(v4)), "http://10.0.0.5:2379");
        assert_eq!(
            of(&all[..1], Some(v6), Some(v4)),
            "http://10.0.0.5:2379",
            "it listens by IPv4 alone"
        );
        assert_eq!(of(&all[1..], Some(v6), None), "http://[fd00::5]:2379");
        assert_eq!(of(&all, None, None), "http://localhost:2379");
        let configured = ["http://localhost:2379", "http://kitchen.lan:80"];
        assert_eq!(
            of(&configured, Some(v4.into()), Some(v4)),
            configured.join(" "),
            "kept as configured"
        );
    }

    #[test]
    fn what_is_known_stays_as_long_as_it_leads_here() {
        let urls = |text: &str| vec![text.to_owned()];
        let configured = urls("http://0.0.0.0:2379");
        let home = urls("http://127.0.0.2:2379");
        assert_eq!(initial_urls(&configured, &home), home);
        for other in [
            "http://192.0.2.7:2379",
            "http://127.0.0.2:80",
            "http://kitchen:2379",
            "http://0.0.0.0:2379",
        ] {
            assert_eq!(
                initial_urls(&configured, &urls(other)),
                client_urls(&configured),
                "{other}"
            );
        }
        assert_eq!(initial_urls(&home, &urls("http://127.0.0.3:2379")), home, "another URL is set");
    }
}
