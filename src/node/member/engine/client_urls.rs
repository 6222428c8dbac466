//! Determines and publishes this member's client URLs, as shown by `member list`.
//!
//! A wildcard URL (`http://0.0.0.0:2379`) is published with the board's current address. If the router assigns a new
//! address, the member publishes the URL again, which costs one Raft log entry.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use solder_base::{input::Url, signal::within, system::is_own_address};

use super::handle::Member;
use crate::member::board::{
    addresses::{address_of_neighbour, address_outward, distinct},
    options::Options,
};

/// How often to check the system's addresses. The check sends no packets.
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// Replaces wildcard hosts in the configured URLs with `address_outward`, the address that most other hosts see.
pub fn client_urls(told: &[String]) -> Vec<String> {
    published(told, address_outward(), address_of_neighbour())
}

/// The URLs to publish at startup. Keeps the already published URLs (`known`) if they still point to this board. A
/// restart then writes nothing to the Raft log, even if the board has several addresses.
pub(super) fn at_start(told: &[String], known: &[String]) -> Vec<String> {
    let address = known.iter().find_map(|url| Url::parse(url).ok()?.host.parse().ok());
    let is_still_here = |address: &IpAddr| !address.is_unspecified() && is_own_address(*address);
    let v4 = |address| if let IpAddr::V4(address) = address { Some(address) } else { None };
    let again = address.filter(is_still_here).map(|address| published(told, Some(address), v4(address)));
    again.filter(|again| again == known).unwrap_or_else(|| client_urls(told))
}

/// Resolves wildcard URLs. `any` is this board's preferred address, and `v4` its IPv4 address. If the board has no
/// network, `localhost` is used.
fn published(told: &[String], any: Option<IpAddr>, v4: Option<Ipv4Addr>) -> Vec<String> {
    let v4 = any.filter(IpAddr::is_ipv4).or(v4.map(IpAddr::V4));
    distinct(told.iter().map(|url| match everywhere(url) {
        Some(url) if url.host == "0.0.0.0" => at(url, v4),
        Some(url) => at(url, any),
        None => url.clone(),
    }))
}

fn at(url: Url, address: Option<IpAddr>) -> String {
    Url { host: address.map_or_else(|| "localhost".to_owned(), |address| address.to_string()), ..url }
        .to_string()
}

/// Parses `url` if its host is a wildcard address.
fn everywhere(url: &str) -> Option<Url> {
    Url::parse(url).ok().filter(Url::is_everywhere)
}

/// The URLs to publish, before wildcards are resolved. If clients have access tokens and all configured URLs are
/// loopback URLs, returns the HTTPS URL instead.
pub(crate) fn told(options: &Options, is_accessible: bool) -> Vec<String> {
    let is_for_others =
        options.client_urls.iter().any(|url| Url::parse(url).is_ok_and(|url| !url.is_loopback()));
    if is_accessible && !is_for_others {
        vec![format!("https://[::]:{}", options.https.port)]
    } else {
        options.client_urls.clone()
    }
}

/// A background task that republishes this board's client URLs whenever its address changes.
pub(crate) async fn publish<T>(member: Member) -> T {
    let (mut before, mut told_before) = (None, None);
    loop {
        let is_accessible = member.auth().is_accessible();
        let told = told(&member.engine.options, is_accessible);
        if !told.iter().any(|url| everywhere(url).is_some()) {
            told_before = Some(told.clone());
            member.engine.look(|core| core.publish_client_urls(told));
            member.auth().until_accessible(!is_accessible).await;
            continue;
        }
        if told_before.replace(told.clone()).is_some_and(|before| before != told) {
            // The URLs to publish have changed, although the address has not.
            member.engine.look(|core| core.publish_client_urls(client_urls(&told)));
        }
        let seen = member.joining().own_address();
        // Require the same address in two consecutive checks, so that a briefly unplugged cable is ignored.
        if seen.is_some() && seen == before {
            let urls = published(&told, seen, address_of_neighbour());
            member.engine.look(|core| core.publish_client_urls(urls));
        }
        before = seen;
        within(LOOK_EVERY, member.auth().until_accessible(!is_accessible)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_addresses_are_published_as_one_that_leads_here() {
        let (v4, v6) = (Ipv4Addr::new(10, 0, 0, 5), "fd00::5".parse().expect("an address"));
        let of = |told: &[&str], any: Option<IpAddr>, v4| {
            published(&told.iter().map(ToString::to_string).collect::<Vec<_>>(), any, v4).join(" ")
        };
        let all = ["http://0.0.0.0:2379", "http://[::]:2379"];
        assert_eq!(of(&all, Some(v4.into()), Some(v4)), "http://10.0.0.5:2379");
        assert_eq!(of(&all[..1], Some(v6), Some(v4)), "http://10.0.0.5:2379", "it listens by IPv4 alone");
        assert_eq!(of(&all[1..], Some(v6), None), "http://[fd00::5]:2379");
        assert_eq!(of(&all, None, None), "http://localhost:2379");
        let told = ["http://localhost:2379", "http://kitchen.lan:80"];
        assert_eq!(of(&told, Some(v4.into()), Some(v4)), told.join(" "), "what was told stays");
    }

    #[test]
    fn what_is_known_stays_as_long_as_it_leads_here() {
        let urls = |text: &str| vec![text.to_owned()];
        let told = urls("http://0.0.0.0:2379");
        let home = urls("http://127.0.0.2:2379");
        assert_eq!(at_start(&told, &home), home);
        for other in
            ["http://192.0.2.7:2379", "http://127.0.0.2:80", "http://kitchen:2379", "http://0.0.0.0:2379"]
        {
            assert_eq!(at_start(&told, &urls(other)), client_urls(&told), "{other}");
        }
        assert_eq!(at_start(&home, &urls("http://127.0.0.3:2379")), home, "it was told another");
    }
}
