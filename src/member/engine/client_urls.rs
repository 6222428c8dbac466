//! Where clients find this member: the URLs that it publishes in `member list`.
//!
//! A URL of all addresses (`http://0.0.0.0:2379`) stands for the address at which this board is reached now. When a router
//! gives the board another address, that one is published, with one entry of the log each time.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use crate::{input::Url, signal::within, system::is_own_address};

use crate::member::board::{
    addresses::{address_of_neighbour, address_outward, distinct},
    options::Options,
};

use super::handle::Member;

/// The time between two looks at the system's addresses. No packet is sent for it.
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// The client URLs of a board at its `address_outward`, which is the address that most others would see.
pub fn client_urls(told: &[String]) -> Vec<String> {
    published(told, address_outward(), address_of_neighbour())
}

/// The URLs that a member publishes from its start on: those that the cluster has, if they still lead to this board. So a
/// restart writes nothing to the log, even if several addresses lead to this board.
pub(super) fn at_start(told: &[String], known: &[String]) -> Vec<String> {
    let address = known.iter().find_map(|url| Url::parse(url).ok()?.host.parse().ok());
    let is_still_here = |address: &IpAddr| !address.is_unspecified() && is_own_address(*address);
    let v4 = |address| if let IpAddr::V4(address) = address { Some(address) } else { None };
    let again = address.filter(is_still_here).map(|address| published(told, Some(address), v4(address)));
    again.filter(|again| again == known).unwrap_or_else(|| client_urls(told))
}

/// `any` and `v4`: this board's address, and its IPv4 address. Without a network the loopback address is published.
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

/// A URL that stands for all addresses.
fn everywhere(url: &str) -> Option<Url> {
    Url::parse(url).ok().filter(Url::is_everywhere)
}

/// What this member is to publish. While other machines have accesses, they are told the https address in place of one that only
/// this board can use.
pub(in crate::member) fn told(options: &Options, is_accessible: bool) -> Vec<String> {
    let is_for_others =
        options.client_urls.iter().any(|url| Url::parse(url).is_ok_and(|url| !url.is_loopback()));
    if is_accessible && !is_for_others {
        vec![format!("https://[::]:{}", options.https.port)]
    } else {
        options.client_urls.clone()
    }
}

/// Publishes this board's client URLs when its address changes, as long as the member runs.
pub(in crate::member) async fn publish<T>(member: Member) -> T {
    let (mut before, mut told_before) = (None, None);
    loop {
        let is_accessible = member.is_accessible();
        let told = told(&member.engine.options, is_accessible);
        if !told.iter().any(|url| everywhere(url).is_some()) {
            told_before = Some(told.clone());
            member.engine.look(|core| core.publish_client_urls(told));
            member.until_accessible(!is_accessible).await;
            continue;
        }
        if told_before.replace(told.clone()).is_some_and(|before| before != told) {
            // What is told has changed, not the address.
            member.engine.look(|core| core.publish_client_urls(client_urls(&told)));
        }
        let seen = member.own_address();
        // The address must be the same in two looks: a cable that is unplugged for a moment is no change.
        if seen.is_some() && seen == before {
            let urls = published(&told, seen, address_of_neighbour());
            member.engine.look(|core| core.publish_client_urls(urls));
        }
        before = seen;
        within(LOOK_EVERY, member.until_accessible(!is_accessible)).await;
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
