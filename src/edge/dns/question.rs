//! Maps a queried DNS name to the service, board or address that it refers to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The labels of the zone that this board is authoritative for.
pub(super) const ZONE: [&str; 2] = ["solder", "internal"];

/// What a name in the zone refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum QueryTarget {
    Zone,
    Service {
        name: String,
        tag: Option<String>,
        /// True for `_web._udp`, false for `_web._tcp`, and `None` if the name has no protocol.
        udp: Option<bool>,
    },
    Board(String),
    Address(IpAddr),
    /// A name of this form never exists.
    Nothing,
}

/// Parses a name from its lowercase labels. Returns `None` if the name is outside the zone.
pub(super) fn parse_target(labels: &[String]) -> Option<QueryTarget> {
    let zone_start = labels.len().checked_sub(ZONE.len())?;
    if labels[zone_start..] != ZONE {
        return None;
    }
    let labels: Vec<&str> = labels[..zone_start].iter().map(String::as_str).collect();
    let service = |name: &str, tag: Option<&str>, udp| QueryTarget::Service {
        name: name.to_owned(),
        tag: tag.map(str::to_owned),
        udp,
    };
    Some(match labels[..] {
        [] => QueryTarget::Zone,
        [board, "board"] => QueryTarget::Board(board.to_owned()),
        [address, "addr"] => {
            parse_address(address).map_or(QueryTarget::Nothing, QueryTarget::Address)
        }
        [name, protocol @ ("_tcp" | "_udp")] => match name.strip_prefix('_') {
            Some(name) => service(name, None, Some(protocol == "_udp")),
            None => QueryTarget::Nothing,
        },
        // These names have subdomains, so they exist, but they have no records.
        ["board" | "addr" | "_tcp" | "_udp"] => QueryTarget::Zone,
        [name] => service(name, None, None),
        [tag, name] => service(name, Some(tag), None),
        _ => QueryTarget::Nothing,
    })
}

fn parse_address(text: &str) -> Option<IpAddr> {
    match text.len() {
        8 => u32::from_str_radix(text, 16).ok().map(|bits| Ipv4Addr::from_bits(bits).into()),
        32 => u128::from_str_radix(text, 16).ok().map(|bits| Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}

/// Returns the DNS name for an address. `parse_target` parses it back.
pub(super) fn address_name(address: IpAddr) -> String {
    let digits = match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    };
    format!("{digits}.addr.{}", ZONE.join("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str) -> Option<QueryTarget> {
        parse_target(&name.split('.').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn names() {
        let service = |name: &str, tag: Option<&str>, udp| {
            Some(QueryTarget::Service { name: name.to_owned(), tag: tag.map(str::to_owned), udp })
        };
        assert_eq!(read("web.solder.internal"), service("web", None, None));
        assert_eq!(read("v2.web.solder.internal"), service("web", Some("v2"), None));
        assert_eq!(read("_web._udp.solder.internal"), service("web", None, Some(true)));
        assert_eq!(
            read("kitchen.board.solder.internal"),
            Some(QueryTarget::Board("kitchen".into()))
        );
        for address in ["10.0.0.7", "fd00::7"] {
            let address = address.parse().expect("an address");
            assert_eq!(read(&address_name(address)), Some(QueryTarget::Address(address)));
        }
        assert_eq!(
            [read("solder.internal"), read("board.solder.internal")],
            [Some(QueryTarget::Zone), Some(QueryTarget::Zone)]
        );
        for name in
            ["web._tcp.solder.internal", "x.addr.solder.internal", "a.b.web.solder.internal"]
        {
            assert_eq!(read(name), Some(QueryTarget::Nothing), "{name}");
        }
        assert_eq!(
            [read("internal"), read("example.com"), read("web.solder.internal.lan")],
            [None, None, None]
        );
    }
}
