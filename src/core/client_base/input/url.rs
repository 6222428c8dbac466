//! The parser of all URLs and of `host:port`. Each caller adds only its own rules: which schemes it
//! accepts, its default port, and whether a login or a path is allowed.
//!
//! ```text
//!   https://user:password@[fe80::1%eth0]:2379/path?query#fragment
//!           '-- login --' '---- address ----'
//!   scheme  '---------- authority ----------''------ path ------'
//! ```
//!
//! The authority of `http::Uri` parses the address. The other parts stay as they were written,
//! because `Uri` rejects much of what users put in a password or a path, and drops the fragment.

use std::fmt;

use http::uri::Authority;

/// A URL, split into its parts. It has no `Debug`, because every part but the scheme may be secret.
pub struct UrlParts<'a> {
    /// In lower case.
    pub scheme: Option<String>,
    /// In a join URL or an access URL, this is a list of addresses.
    pub authority: &'a str,
    /// Empty, or everything from the first `/`, `?` or `#` after the scheme.
    pub path: &'a str,
}

impl<'a> UrlParts<'a> {
    /// Accepts any text, so that the caller can report the first part that is wrong.
    pub fn split(text: &'a str) -> UrlParts<'a> {
        let (scheme, rest) = split_scheme(text);
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        UrlParts { scheme: scheme.map(str::to_ascii_lowercase), authority, path }
    }

    /// Splits a URL that cannot have a path. Its password may therefore contain any character.
    pub fn split_without_path(text: &'a str) -> UrlParts<'a> {
        let (scheme, rest) = split_scheme(text);
        let authority = rest.trim_end_matches('/');
        UrlParts { scheme: scheme.map(str::to_ascii_lowercase), authority, path: "" }
    }

    pub fn is_http_or_https(&self) -> bool {
        matches!(self.scheme.as_deref(), Some("http" | "https"))
    }

    /// Whether more than a single slash follows the authority.
    pub fn has_path(&self) -> bool {
        !matches!(self.path, "" | "/")
    }

    /// Returns the user and the password, which are not percent-decoded.
    pub fn login(&self) -> Option<(&'a str, &'a str)> {
        let (login, _) = self.authority.rsplit_once('@')?;
        Some(login.split_once(':').unwrap_or((login, "")))
    }

    /// Returns the authority without the login.
    pub fn address(&self) -> &'a str {
        self.authority.rsplit_once('@').map_or(self.authority, |(_, address)| address)
    }
}

/// Returns the scheme, and the text after `://`. A `://` in a password or a query ends no scheme.
pub fn split_scheme(text: &str) -> (Option<&str>, &str) {
    match text.split_once("://") {
        Some((scheme, rest)) if !scheme.contains([':', '@', '/', '?', '#']) => (Some(scheme), rest),
        _ => (None, text),
    }
}

/// A valid `HOST` or `HOST:PORT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address<'a> {
    /// A name, or an IP address without brackets. It is empty in `:2379`.
    pub host: &'a str,
    pub port: Option<u16>,
}

impl<'a> Address<'a> {
    /// An IPv6 address needs brackets, and may have a zone: `[fe80::1%eth0]:2379`.
    pub fn parse(text: &'a str) -> Option<Address<'a>> {
        let authority: Authority = text.parse().ok()?;

        // `Authority` ignores a login, an invalid port, and text after the brackets.
        let (host, port) = split_port(text);
        if host != authority.host() || port.is_some() != authority.port().is_some() {
            return None;
        }

        // It also allows punctuation that no host name has, such as the comma of a list.
        let host = host.strip_circumfix('[', ']').unwrap_or(host);
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:%".contains(&byte);
        host.bytes().all(is_allowed).then_some(Address { host, port: authority.port_u16() })
    }
}

/// Splits an address into its host, with any brackets, and its port. Unlike [`Address::parse`], it
/// validates neither, so use it where a wrong host is no error.
pub fn split_port(address: &str) -> (&str, Option<&str>) {
    match address.rsplit_once(':') {
        // A colon before `]` belongs to an IPv6 address.
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (address, None),
    }
}

/// Returns `HOST:PORT`, with an IPv6 address in brackets.
pub fn join_port(host: &str, port: impl fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// `unix://PATH`, or `unixs://PATH` for TLS. As in etcd, the two slashes are optional.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnixUrl<'a> {
    /// As written, and possibly empty.
    pub path: &'a str,
    pub is_tls: bool,
}

impl<'a> UnixUrl<'a> {
    /// Returns `None` for any other scheme.
    pub fn parse(text: &'a str) -> Option<UnixUrl<'a>> {
        let (scheme, rest) = text.split_once(':')?;
        let is_tls = scheme.eq_ignore_ascii_case("unixs");
        let is_unix = is_tls || scheme.eq_ignore_ascii_case("unix");
        is_unix.then_some(UnixUrl { path: rest.trim_prefix("//"), is_tls })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_urls_without_changing_the_parts() {
        for (text, scheme, authority, path) in [
            ("HTTPS://Hall:1/Ü x?a#b", Some("https"), "Hall:1", "/Ü x?a#b"),
            ("hall?next=http://a", None, "hall", "?next=http://a"),
            ("mdns:///join", Some("mdns"), "", "/join"),
            ("http://a,[::1]:2#x", Some("http"), "a,[::1]:2", "#x"),
            ("http://a/users/@me", Some("http"), "a", "/users/@me"),
        ] {
            let url = UrlParts::split(text);
            assert_eq!((url.scheme.as_deref(), url.authority, url.path), (scheme, authority, path));
            assert_eq!(url.login(), None);
        }
    }

    #[test]
    fn a_password_may_contain_anything_if_there_is_no_path() {
        for password in ["", "p@s:s", "a/b?c#d", "50% \"ö[", "x://y"] {
            for scheme in ["", "mqtt://"] {
                let text = format!("{scheme}al:{password}@hall:1/");
                let url = UrlParts::split_without_path(&text);
                assert_eq!((url.login(), url.address()), (Some(("al", password)), "hall:1"));
            }
        }
    }

    #[test]
    fn parses_addresses() {
        for (text, host, port) in [
            ("Hall_1.local.", "Hall_1.local.", None),
            ("10.0.0.5:0", "10.0.0.5", Some(0)),
            (":2379", "", Some(2379)),
            ("[::1]", "::1", None),
            ("[::2:3:4:5:6:7:8]:065535", "::2:3:4:5:6:7:8", Some(65535)),
            ("[fe80::1%eth0.7]:1", "fe80::1%eth0.7", Some(1)),
            ("[10.0.0.5]:+1", "10.0.0.5", Some(1)),
        ] {
            assert_eq!(Address::parse(text), Some(Address { host, port }), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_addresses() {
        for text in [
            "", "a:", "a:b", "a:65536", "a:1:2", "::1", "[::1", "[::1]x", "[::1]x:1", "x[::1]",
            "a@a", "a:1@a", "a,b", "*", "a b", "a%b", "küche", "a:1/", "a:1\r\n", "a]", "[a]:[",
        ] {
            assert_eq!(Address::parse(text), None, "{text}");
        }
    }

    #[test]
    fn parses_unix_sockets() {
        for (text, path, is_tls) in [
            ("unix:///run/a b@1.sock", "/run/a b@1.sock", false),
            ("UNIXS://localhost:2379", "localhost:2379", true),
            ("unix:a.sock", "a.sock", false),
        ] {
            assert_eq!(UnixUrl::parse(text), Some(UnixUrl { path, is_tls }));
        }
        assert_eq!(UnixUrl::parse("http://unix:1"), None);
    }
}
