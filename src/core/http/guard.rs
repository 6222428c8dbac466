//! Rejects requests that web pages of other sites make to a board. Does no I/O.
//!
//! A browser runs any page's scripts inside the user's network. Two headers reveal such a request:
//!
//! - `Host`: a page that points its own host name at this board (DNS rebinding, as in
//!   CVE-2018-5702) still sends that name. Browsers are therefore served only under the board's own
//!   names and addresses.
//! - `Origin`: a page that uses the board's real name still sends its own origin.
//!
//! | `Host` | a browser | another program | another program, on loopback or with `--host-whitelist` |
//! |---|---|---|---|
//! | `localhost`, the board's names and addresses, `--host-whitelist` | served | served | served |
//! | another address | 403 | served | served |
//! | another name | 403 | served | 403 |
//!
//! Other programs send no `Origin`, so only their `Host` is checked.

use std::net::{IpAddr, Ipv6Addr};

use solder_base::input::url::{UrlParts, split_port};

const BROWSERS: [&[u8]; 2] = [b"Mozilla/", b"Opera/"];

/// Programs on Windows that send a `User-Agent` like a browser's.
const NON_BROWSERS: [&[u8]; 2] = [b"PowerShell/", b"WinHttp."];

/// Checks the `Host` and `Origin` headers. The lists come from `--host-whitelist` and `--cors`, and
/// `*` allows all.
pub struct OriginGuard {
    hosts: Vec<String>,
    origins: Vec<String>,
}

/// The parts of a request that show its target and its origin.
#[derive(Clone, Copy, Debug)]
pub struct RequestSource<'a> {
    /// The board's address to which the client has connected.
    pub local_ip: IpAddr,
    pub is_tls: bool,
    pub host: Option<&'a [u8]>,
    pub origin: Option<&'a [u8]>,
    pub user_agent: Option<&'a [u8]>,
}

/// Provides the board's current names and addresses. It is consulted only if the request alone is
/// not conclusive.
pub trait BoardIdentity {
    fn has_address(&self, address: IpAddr) -> bool;

    /// Returns host names, or URLs that contain them. `kitchen` also matches `kitchen.local`.
    fn names(&self) -> Vec<String>;
}

/// Why a request is rejected. The message is the body of the response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GuardError {
    #[error(
        "host \"{0}\" is not allowed. Use one of this board's names or addresses, or add the host to \
         --host-whitelist"
    )]
    Host(String),
    #[error(
        "web pages from \"{0}\" may not use this board. To allow them, add the origin to --cors"
    )]
    Origin(String),
}

impl OriginGuard {
    /// Creates a guard from the lists in [`Options`](super::Options).
    pub fn new(host_whitelist: &[String], cors: &[String]) -> OriginGuard {
        OriginGuard { hosts: host_whitelist.to_vec(), origins: cors.to_vec() }
    }

    pub fn check(
        &self,
        request: &RequestSource<'_>,
        board: &impl BoardIdentity,
    ) -> Result<(), GuardError> {
        // Only old clients send no `Host`. Browsers always do.
        if let Some(host) = request.host {
            let host = String::from_utf8_lossy(host);
            let name = host_of(&host);
            if !self.is_host_allowed(request, name, board) {
                return Err(GuardError::Host(name.to_owned()));
            }
        }

        if let Some(origin) = request.origin
            && !is_same_origin(origin, request.host, request.is_tls)
        {
            self.check_origin(origin)?;
        }
        Ok(())
    }

    /// Applies the table in the module header. The lookups in `board` come last.
    fn is_host_allowed(
        &self,
        request: &RequestSource<'_>,
        name: &str,
        board: &impl BoardIdentity,
    ) -> bool {
        self.may_use_foreign_host(request, name)
            || request.is_local_host(name)
            || allows(&self.hosts, |entry| is_same_name(name, host_of(entry)))
            || is_board_host(name, board)
    }

    /// Whether the client may use `name` even if it does not belong to this board.
    fn may_use_foreign_host(&self, request: &RequestSource<'_>, name: &str) -> bool {
        if request.is_browser() {
            return false;
        }

        let is_address = address_of(name).is_some();
        let checks_names = request.local_ip.to_canonical().is_loopback() || !self.hosts.is_empty();
        is_address || !checks_names
    }

    fn check_origin(&self, origin: &[u8]) -> Result<(), GuardError> {
        let origin = String::from_utf8_lossy(origin).into_owned();
        let matches = |entry: &str| entry.trim_end_matches('/').eq_ignore_ascii_case(&origin);
        if allows(&self.origins, matches) { Ok(()) } else { Err(GuardError::Origin(origin)) }
    }
}

impl RequestSource<'_> {
    /// Browsers send a `User-Agent` of `Mozilla/..`, and the page's origin where it matters.
    fn is_browser(&self) -> bool {
        self.origin.is_some() || self.user_agent.is_some_and(is_browser_agent)
    }

    /// Whether `name` means loopback, or the address to which the client has connected.
    fn is_local_host(&self, name: &str) -> bool {
        match address_of(name) {
            Some(address) => address.is_loopback() || address == self.local_ip.to_canonical(),
            None => is_same_name(name, "localhost"),
        }
    }
}

fn is_browser_agent(agent: &[u8]) -> bool {
    BROWSERS.iter().any(|name| agent.starts_with(name))
        && !NON_BROWSERS.iter().any(|name| memchr::memmem::find(agent, name).is_some())
}

fn allows(list: &[String], matches: impl Fn(&str) -> bool) -> bool {
    list.iter().any(|entry| entry == "*" || matches(entry))
}

fn is_board_host(name: &str, board: &impl BoardIdentity) -> bool {
    address_of(name).is_some_and(|address| board.has_address(address))
        || board.names().iter().any(|entry| matches_own_name(name, host_of(entry)))
}

/// The host `board` of `http://board:2379/`, of `board:2379`, and of `board` itself.
fn host_of(url: &str) -> &str {
    let (host, _port) = split_port(UrlParts::split(url).authority);
    host
}

/// Parses an IP address literal. Host names are not resolved.
fn address_of(name: &str) -> Option<IpAddr> {
    match name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(ipv6) => {
            let address: Ipv6Addr = ipv6.parse().ok()?;
            Some(address.to_canonical())
        }
        None => name.parse().ok().filter(IpAddr::is_ipv4),
    }
}

/// Compares names without regard to case or a final dot.
fn is_same_name(name: &str, other: &str) -> bool {
    let normalize = |name: &str| name.trim_suffix('.').to_ascii_lowercase();
    !name.is_empty() && normalize(name) == normalize(other)
}

/// Returns true if `name` is `board`, or its mDNS form with `.local` appended.
fn matches_own_name(name: &str, board: &str) -> bool {
    let is_single_label = !board.is_empty() && !board.contains('.');
    is_same_name(name, board) || (is_single_label && is_same_name(name, &format!("{board}.local")))
}

/// Returns true if `origin` is this server itself, with the same scheme, host and port.
pub(super) fn is_same_origin(origin: &[u8], host: Option<&[u8]>, is_tls: bool) -> bool {
    let Some(host) = host else { return false };
    let scheme: &[u8] = if is_tls { b"https://" } else { b"http://" };
    let Some((origin_scheme, origin_host)) = origin.split_at_checked(scheme.len()) else {
        return false;
    };

    let default_port: &[u8] = if is_tls { b":443" } else { b":80" };
    let host = host.trim_suffix(default_port);
    let origin_host = origin_host.trim_suffix(default_port);
    origin_scheme.eq_ignore_ascii_case(scheme) && origin_host.eq_ignore_ascii_case(host)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const LAN: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 7));

    /// A board with two addresses.
    struct Kitchen;

    impl BoardIdentity for Kitchen {
        fn has_address(&self, address: IpAddr) -> bool {
            [LOOPBACK, LAN, "fd00::7".parse().expect("an address")].contains(&address)
        }

        fn names(&self) -> Vec<String> {
            ["pi4.lan", "Kitchen", "http://shed.example:2379", "http://10.9.9.9:2379/"]
                .map(String::from)
                .into()
        }
    }

    fn guard(hosts: &[&str], origins: &[&str]) -> OriginGuard {
        let strings =
            |list: &[&str]| list.iter().map(|entry| entry.to_string()).collect::<Vec<_>>();
        OriginGuard::new(&strings(hosts), &strings(origins))
    }

    const CURL: &str = "curl/8.5.0";
    const FIREFOX: &str = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0";

    fn caller<'a>(local_ip: IpAddr, host: &'a str, user_agent: &'a str) -> RequestSource<'a> {
        RequestSource {
            local_ip,
            is_tls: false,
            host: Some(host.as_bytes()),
            origin: None,
            user_agent: Some(user_agent.as_bytes()),
        }
    }

    /// Returns the entries of `names` that the guard rejects.
    fn refused<'a>(
        guard: &OriginGuard,
        local_ip: IpAddr,
        agent: &str,
        names: &[&'a str],
    ) -> Vec<&'a str> {
        let is_refused =
            |name: &&&str| guard.check(&caller(local_ip, name, agent), &Kitchen).is_err();
        names.iter().filter(is_refused).copied().collect()
    }

    const OWN: [&str; 20] = [
        "localhost",
        "LocalHost:2379",
        "localhost.",
        "127.0.0.1",
        "127.0.0.1:2379",
        "192.168.1.7:2379",
        "[::1]",
        "[::1]:2379",
        "[fd00::7]:2379",
        "[::ffff:192.168.1.7]",
        "kitchen",
        "KITCHEN.:2379",
        "kitchen.local",
        "Kitchen.Local.:2379",
        "pi4.lan",
        "pi4.lan.:80",
        "shed.example",
        "SHED.example.:2379",
        "10.9.9.9",
        "10.9.9.9:80",
    ];

    const OTHER_ADDRESSES: [&str; 3] = ["192.168.1.8", "10.0.0.1:2379", "[fd00::8]:2379"];

    const OTHER_NAMES: [&str; 18] = [
        "evil.example",
        "evil.example:2379",
        "localhost.evil.example",
        "localhosts",
        "kitchen.evil.example",
        "kitchen.local.evil.example",
        "kitchen..",
        "pi4.lan.local",
        "aboard",
        "local",
        ".local",
        "127.0.0.1.evil.example",
        "127.0.0.1.",
        "127.1",
        "2130706433",
        "[evil.example]:2379",
        "::1",
        "",
    ];

    /// Over https the board's own pages have another scheme.
    #[test]
    fn own_pages_have_the_scheme_of_the_connection() {
        let of_page = |is_tls, origin: &str| {
            let host = Some(&b"kitchen:2379"[..]);
            let request = RequestSource {
                local_ip: LAN,
                is_tls,
                host,
                origin: Some(origin.as_bytes()),
                user_agent: None,
            };
            guard(&[], &[]).check(&request, &Kitchen).is_ok()
        };
        assert!(of_page(true, "https://kitchen:2379") && of_page(false, "http://kitchen:2379"));
        assert!(!of_page(true, "http://kitchen:2379") && !of_page(false, "https://kitchen:2379"));
        assert!(!of_page(true, "https://evil.example"));
    }

    #[test]
    fn browsers_call_a_board_by_its_own_names_and_addresses() {
        let guard = guard(&[], &[]);
        for local_ip in [LOOPBACK, LAN] {
            assert_eq!(refused(&guard, local_ip, FIREFOX, &OWN), [""; 0]);
            assert_eq!(refused(&guard, local_ip, FIREFOX, &OTHER_ADDRESSES), OTHER_ADDRESSES);
            assert_eq!(refused(&guard, local_ip, FIREFOX, &OTHER_NAMES), OTHER_NAMES);
        }
    }

    #[test]
    fn other_programs_may_use_any_name_but_on_loopback() {
        let guard = guard(&[], &[]);
        for agent in [
            CURL,
            "",
            "Mozilla/5.0 (Windows NT; Windows NT 10.0; de-DE) WindowsPowerShell/5.1.19041",
        ] {
            assert_eq!(refused(&guard, LAN, agent, &OTHER_NAMES), [""; 0], "{agent}");
            assert_eq!(refused(&guard, LOOPBACK, agent, &OTHER_NAMES), OTHER_NAMES, "{agent}");
            for local_ip in [LOOPBACK, LAN] {
                assert_eq!(refused(&guard, local_ip, agent, &OWN), [""; 0], "{agent}");
                assert_eq!(refused(&guard, local_ip, agent, &OTHER_ADDRESSES), [""; 0], "{agent}");
            }
        }

        let old = RequestSource {
            local_ip: LOOPBACK,
            is_tls: false,
            host: None,
            origin: None,
            user_agent: None,
        };
        assert_eq!(guard.check(&old, &Kitchen), Ok(()), "an old client");
    }

    #[test]
    fn a_whitelist_counts_everywhere() {
        let listed = guard(&["http://board:2379", "Board.Lan.", "10.0.0.1:2379"], &[]);
        for (local_ip, agent) in
            [(LOOPBACK, CURL), (LAN, CURL), (LOOPBACK, FIREFOX), (LAN, FIREFOX)]
        {
            assert_eq!(refused(&listed, local_ip, agent, &OWN), [""; 0]);
            assert_eq!(refused(&listed, local_ip, agent, &OTHER_NAMES), OTHER_NAMES);
            assert_eq!(
                refused(
                    &listed,
                    local_ip,
                    agent,
                    &["board:2379", "BOARD.", "board.lan", "10.0.0.1"]
                ),
                [""; 0]
            );
            let any = guard(&["board", "*"], &[]);
            assert_eq!(refused(&any, local_ip, agent, &OTHER_NAMES), [""; 0]);
            assert_eq!(refused(&any, local_ip, agent, &OTHER_ADDRESSES), [""; 0]);
        }
    }

    /// DNS rebinding: the page's own host name resolves to the board, so the request is
    /// same-origin.
    #[test]
    fn a_rebound_name_is_refused() {
        for local_ip in [LOOPBACK, LAN] {
            for agent in [FIREFOX, CURL] {
                let rebound = RequestSource {
                    origin: Some(b"http://evil.example:2379"),
                    ..caller(local_ip, "evil.example:2379", agent)
                };
                let refusal = guard(&[], &[]).check(&rebound, &Kitchen);
                assert_eq!(
                    refusal,
                    Err(GuardError::Host("evil.example".into())),
                    "{local_ip} {agent}"
                );
            }
        }
    }

    #[test]
    fn pages_may_come_from_the_server_itself_and_from_those_named() {
        let listed = guard(&["board"], &["http://friend:8080", "https://App.example/"]);
        let of_page = |guard: &OriginGuard, host: Option<&str>, origin: &str| {
            let host = host.map(str::as_bytes);
            let origin = Some(origin.as_bytes());
            guard.check(
                &RequestSource { local_ip: LAN, is_tls: false, host, origin, user_agent: None },
                &Kitchen,
            )
        };
        let table: [(&str, &str, bool); 18] = [
            ("board:2379", "http://board:2379", true),
            ("Board:2379", "HTTP://bOARD:2379", true),
            ("board", "http://board:80", true),
            ("board:80", "http://board", true),
            ("[::1]:2379", "http://[::1]:2379", true),
            ("board:2379", "http://friend:8080", true),
            ("board:2379", "https://app.example", true),
            ("board:2379", "https://board:2379", false),
            ("board:2379", "http://board:2380", false),
            ("board:2379", "http://board", false),
            ("board:2379", "http://kitchen:2379", false),
            ("board:2379", "http://board:2379.evil.example", false),
            ("board:2379", "http://evil.example", false),
            ("board:2379", "http://friend", false),
            ("board:2379", "http://friend:8080.evil.example", false),
            ("board:2379", "null", false),
            ("board:2379", "", false),
            ("board:2379", "\u{fffd}", false),
        ];
        for (host, origin, may) in table {
            assert_eq!(of_page(&listed, Some(host), origin).is_ok(), may, "{origin} at {host}");
        }

        let none = of_page(&guard(&[], &[]), None, "http://board");
        assert_eq!(none, Err(GuardError::Origin("http://board".into())));

        let any = guard(&[], &["*"]);
        assert_eq!(of_page(&any, Some("localhost"), "null"), Ok(()));
        assert_eq!(
            of_page(&any, Some("evil"), "http://evil"),
            Err(GuardError::Host("evil".into())),
            "an allowed origin must still use an allowed host name"
        );
    }
}
