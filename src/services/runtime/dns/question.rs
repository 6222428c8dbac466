//! Maps a queried DNS name to the service, board or address that it refers to.
//!
//! The *labels* of a name are the parts between its dots. The *zone* is `solder.internal` with all
//! names below it. The parent module lists the forms that those names take.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The labels of the zone that this board is authoritative for.
pub(super) const ZONE: [&str; 2] = ["solder", "internal"];

/// What a name in the zone refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum QueryTarget {
    /// The zone's own name, or a name that only groups other names.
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

impl QueryTarget {
    fn service(name: &str, tag: Option<&str>, udp: Option<bool>) -> QueryTarget {
        QueryTarget::Service { name: name.to_owned(), tag: tag.map(str::to_owned), udp }
    }
}

/// Parses a name from its lowercase labels. Returns `None` if the name is outside the zone.
pub(super) fn parse_target(labels: &[String]) -> Option<QueryTarget> {
    let zone_start = labels.len().checked_sub(ZONE.len())?;
    if labels[zone_start..] != ZONE {
        return None;
    }

    let labels: Vec<&str> = labels[..zone_start].iter().map(String::as_str).collect();
    Some(match labels[..] {
        [] => QueryTarget::Zone,
        [board, "board"] => QueryTarget::Board(board.to_owned()),
        [digits, "addr"] => match parse_address(digits) {
            Some(address) => QueryTarget::Address(address),
            None => QueryTarget::Nothing,
        },
        [name, protocol @ ("_tcp" | "_udp")] => match name.strip_prefix('_') {
            Some(name) => QueryTarget::service(name, None, Some(protocol == "_udp")),
            None => QueryTarget::Nothing,
        },
        // These names have subdomains, so they exist, but they have no records.
        ["board" | "addr" | "_tcp" | "_udp"] => QueryTarget::Zone,
        [name] => QueryTarget::service(name, None, None),
        [tag, name] => QueryTarget::service(name, Some(tag), None),
        _ => QueryTarget::Nothing,
    })
}

/// Parses 8 hexadecimal digits as an IPv4 address, or 32 as an IPv6 address.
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

    fn parse(name: &str) -> Option<QueryTarget> {
        let labels: Vec<_> = name.split('.').map(str::to_owned).collect();
        parse_target(&labels)
    }

    #[test]
    fn parses_names_in_the_zone() {
        let cases = [
            ("web.solder.internal", QueryTarget::service("web", None, None)),
            ("v2.web.solder.internal", QueryTarget::service("web", Some("v2"), None)),
            ("_web._udp.solder.internal", QueryTarget::service("web", None, Some(true))),
            ("kitchen.board.solder.internal", QueryTarget::Board("kitchen".into())),
            ("solder.internal", QueryTarget::Zone),
            ("board.solder.internal", QueryTarget::Zone),
            ("web._tcp.solder.internal", QueryTarget::Nothing),
            ("x.addr.solder.internal", QueryTarget::Nothing),
            ("a.b.web.solder.internal", QueryTarget::Nothing),
        ];

        for (name, target) in cases {
            assert_eq!(parse(name), Some(target), "{name}");
        }
    }

    #[test]
    fn address_names_round_trip() {
        for address in ["10.0.0.7", "fd00::7"] {
            let address = address.parse().expect("an address");
            assert_eq!(parse(&address_name(address)), Some(QueryTarget::Address(address)));
        }
    }

    #[test]
    fn rejects_names_outside_the_zone() {
        for name in ["internal", "example.com", "web.solder.internal.lan"] {
            assert_eq!(parse(name), None, "{name}");
        }
    }
}
