//! Parses the URL that a board without data uses to join a cluster.
//!
//! ```text
//!   http://10.0.0.9:2379/0123456789abcdef0123456789abcdef#S
//!       a discovery service and a token
//!   https://10.0.0.1:2380,10.0.0.2:2380/join/89ab0123cdef4567#S.P
//!       members of a cluster and an invitation
//!   mdns:///join/89ab0123cdef4567#S.P
//!       an invitation; members are found by mDNS
//!   mdns
//!       no join: only announce this board by mDNS
//!
//!   S  the secret, 128 bits in hexadecimal: never sent, only proven
//!   P  the pin: SHA-256 of the cluster's CA certificate, in hexadecimal
//! ```
//!
//! As in any URL, the fragment after `#` is never sent.

use solder_base::input;
use solder_base::input::url::{UrlParts, split_port};
use solder_base::secret::{Secret, SecretUrl};
use solder_base::types::{Bytes, from_hex};
use solder_client::client::Endpoint;
use solder_peer::{PeerUrl, token_label};

/// The default ports.
const SERVICE_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

pub(super) const SECRET_BYTES: usize = 16;
pub(super) const PIN_BYTES: usize = 32;
const INVITATION_ID_DIGITS: usize = 16;

/// A cluster has fewer voters than this, so more hosts do not help.
const HOSTS_MAX: usize = 16;

/// A parsed discovery or invitation URL.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
pub struct JoinUrl {
    pub discovery: Discovery,
    #[debug("{}", token_label(token))]
    pub token: String,
    pub secret: Secret<[u8; SECRET_BYTES]>,
    /// The URL has no secret, so the token is used as the secret. Every service that handled the
    /// token has seen it.
    pub token_is_secret: bool,
}

/// How a joining board finds the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// A discovery service, reached at any of these hosts. The cluster may not exist yet.
    Service { hosts: Vec<Endpoint> },
    /// Any of these members can admit this board.
    Members { hosts: Vec<PeerUrl>, pin: Bytes },
    /// Any host in the local network that claims by mDNS to be a member.
    Mdns { pin: Bytes },
    /// There is no cluster to join. The board only announces itself by mDNS.
    AnnounceOnly,
}

const ADVICE: &str =
    "Copy the whole URL from `solder invite` or `solder discovery new`, and put it in quotes";

/// What is wrong with a join URL. No variant contains the secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinUrlError {
    #[error("expected one URL, but found more. {ADVICE}")]
    SeveralUrls,
    #[error("the URL has no scheme. {ADVICE}")]
    MissingScheme,
    #[error("the URL contains a user name or password. {ADVICE}")]
    HasLogin,
    #[error("unsupported URL scheme {scheme:?}. {ADVICE}")]
    UnsupportedScheme { scheme: String },
    #[error("a host is missing from the URL. {ADVICE}")]
    MissingHost,
    #[error("the URL has {count} hosts, but the limit is {HOSTS_MAX}. {ADVICE}")]
    TooManyHosts { count: usize },
    #[error(
        "an mdns:// URL cannot have a host, because Solder searches the local network. {ADVICE}"
    )]
    MdnsWithHost,
    #[error("the URL's token is not 32 hexadecimal digits. {ADVICE}")]
    InvalidDiscoveryToken,
    #[error("the URL's secret (after #) is not 32 hexadecimal digits. {ADVICE}")]
    InvalidDiscoverySecret,
    #[error("the URL's path is not /join/ followed by 16 hexadecimal digits. {ADVICE}")]
    InvalidInvitationPath,
    #[error("the URL's secret is not 32 hexadecimal digits. {ADVICE}")]
    InvalidInvitationSecret,
    #[error("the invite URL is incomplete (expected a secret and a fingerprint after #). {ADVICE}")]
    MissingFingerprint,
    #[error(
        "the invite URL is incomplete (its fingerprint must be 64 hexadecimal digits). {ADVICE}"
    )]
    InvalidFingerprint,
    #[error(
        "this version needs http:// for a discovery service. https:// is only for URLs from \
         `solder invite`. Change the start of the URL to http://{hosts}/, or create a URL \
         with `solder discovery new` on one of your boards"
    )]
    HttpsService { hosts: SecretUrl },
    /// `reason` is the text from `solder-client`.
    #[error("{reason}")]
    ServiceHost { reason: String },
    #[error(transparent)]
    MemberHost(#[from] input::UrlError),
}

impl JoinUrl {
    /// Whether the text looks like a join URL, even an invalid one.
    pub fn looks_like_url(text: &str) -> bool {
        let plain = input::clean_url(text).to_ascii_lowercase();
        plain == "mdns"
            || ["http://", "https://", "mdns://"].iter().any(|scheme| plain.starts_with(scheme))
    }

    /// Parses a URL, and tolerates the changes that mail and chat programs make to it.
    pub fn parse(text: &str) -> Result<JoinUrl, JoinUrlError> {
        let text = input::clean_url(text);
        if text.eq_ignore_ascii_case("mdns") {
            return Ok(JoinUrl {
                discovery: Discovery::AnnounceOnly,
                token: String::new(),
                secret: Secret::default(),
                token_is_secret: false,
            });
        }
        if text.matches("://").count() > 1 {
            return Err(JoinUrlError::SeveralUrls);
        }
        if SecretUrl::from(text.as_str()).has_login() {
            return Err(JoinUrlError::HasLogin);
        }

        let (url, fragment) = text.split_once('#').unwrap_or((&text, ""));
        let UrlParts { scheme, authority: hosts, path } = UrlParts::split(url);
        let path = path.trim_prefix('/');

        match scheme.ok_or(JoinUrlError::MissingScheme)?.as_str() {
            "http" => parse_service(hosts, path, fragment),
            "https" => parse_members(hosts, path, fragment),
            "mdns" => parse_mdns(hosts, path, fragment),
            scheme => Err(JoinUrlError::UnsupportedScheme { scheme: scheme.to_owned() }),
        }
    }

    /// SHA-256 of the cluster's CA certificate, if the URL has it.
    pub fn ca_fingerprint(&self) -> Option<&Bytes> {
        match &self.discovery {
            Discovery::Members { pin, .. } | Discovery::Mdns { pin } => Some(pin),
            Discovery::Service { .. } | Discovery::AnnounceOnly => None,
        }
    }

    /// Whether a board with this URL should announce itself by mDNS.
    pub fn uses_mdns(&self) -> bool {
        matches!(self.discovery, Discovery::Mdns { .. } | Discovery::AnnounceOnly)
    }

    /// Peer URLs at which a member may be found: hints for a board that has found no other member.
    pub fn member_hosts(&self) -> Vec<PeerUrl> {
        match &self.discovery {
            Discovery::Members { hosts, .. } => hosts.clone(),
            Discovery::Service { hosts } => hosts
                .iter()
                .map(|host| PeerUrl { is_tls: true, host: host.name().into(), port: PEER_PORT })
                .collect(),
            Discovery::Mdns { .. } | Discovery::AnnounceOnly => Vec::new(),
        }
    }
}

fn parse_service(host_list: &str, path: &str, fragment: &str) -> Result<JoinUrl, JoinUrlError> {
    let mut hosts = Vec::new();
    for host in split_hosts(host_list)? {
        let endpoint = with_port(host, SERVICE_PORT).parse::<Endpoint>();
        hosts.push(endpoint.map_err(|reason| JoinUrlError::ServiceHost { reason })?);
    }

    let token = path.trim_end_matches('/');
    let token_bytes = from_hex::<SECRET_BYTES>(token).ok_or(JoinUrlError::InvalidDiscoveryToken)?;
    let token_is_secret = fragment.is_empty();
    let secret = if token_is_secret {
        token_bytes
    } else {
        from_hex(fragment).ok_or(JoinUrlError::InvalidDiscoverySecret)?
    };

    let token = token.to_ascii_lowercase();
    Ok(JoinUrl {
        discovery: Discovery::Service { hosts },
        token,
        secret: Secret::new(secret),
        token_is_secret,
    })
}

fn parse_members(hosts: &str, path: &str, fragment: &str) -> Result<JoinUrl, JoinUrlError> {
    if !path.to_ascii_lowercase().starts_with("join/") {
        return Err(JoinUrlError::HttpsService { hosts: hosts.into() });
    }

    let mut urls = Vec::new();
    for host in split_hosts(hosts)? {
        let address = with_port(host, PEER_PORT);
        urls.push(PeerUrl::parse(&format!("https://{address}"))?);
    }

    parse_invitation(path, fragment, |pin| Discovery::Members { hosts: urls, pin })
}

fn parse_mdns(hosts: &str, path: &str, fragment: &str) -> Result<JoinUrl, JoinUrlError> {
    if !hosts.is_empty() {
        return Err(JoinUrlError::MdnsWithHost);
    }
    parse_invitation(path, fragment, |pin| Discovery::Mdns { pin })
}

/// Parses `join/TOKEN#SECRET.PIN`. `discovery` receives the pin.
fn parse_invitation(
    path: &str,
    fragment: &str,
    discovery: impl FnOnce(Bytes) -> Discovery,
) -> Result<JoinUrl, JoinUrlError> {
    let path = path.trim_end_matches('/').to_ascii_lowercase();
    let token = path.strip_prefix("join/").ok_or(JoinUrlError::InvalidInvitationPath)?;
    let is_hex = token.bytes().all(|byte| byte.is_ascii_hexdigit());
    if token.len() != INVITATION_ID_DIGITS || !is_hex {
        return Err(JoinUrlError::InvalidInvitationPath);
    }

    let (secret, pin) = fragment.split_once('.').ok_or(JoinUrlError::MissingFingerprint)?;
    let secret = from_hex(secret).map(Secret::new).ok_or(JoinUrlError::InvalidInvitationSecret)?;
    let pin = from_hex::<PIN_BYTES>(pin).ok_or(JoinUrlError::InvalidFingerprint)?;

    let discovery = discovery(pin.to_vec().into());
    Ok(JoinUrl { discovery, token: token.to_owned(), secret, token_is_secret: false })
}

fn split_hosts(host_list: &str) -> Result<Vec<&str>, JoinUrlError> {
    let hosts: Vec<&str> = host_list.split(',').collect();
    if hosts.contains(&"") {
        return Err(JoinUrlError::MissingHost);
    }
    if hosts.len() > HOSTS_MAX {
        return Err(JoinUrlError::TooManyHosts { count: hosts.len() });
    }
    Ok(hosts)
}

/// Appends `port` unless the host already has a port.
fn with_port(host: &str, port: u16) -> String {
    let (_, explicit_port) = split_port(host);
    if explicit_port.is_some() { host.to_owned() } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    const SECRET: &str = "ffeeddccbbaa99887766554433221100";

    fn pin() -> String {
        "ab".repeat(32)
    }

    #[test]
    fn parses_a_discovery_url() {
        let url = JoinUrl::parse(&format!("http://10.0.0.9,b:99/{TOKEN}#{SECRET}")).expect("a URL");

        let Discovery::Service { hosts } = &url.discovery else { panic!("{url:?}") };
        assert_eq!(
            hosts.iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["10.0.0.9:2379", "b:99"]
        );
        assert_eq!(url.token, TOKEN);
        assert_eq!(url.secret.expose()[0], 0xff);
        assert!(!url.token_is_secret);
        assert_eq!(url.member_hosts()[1].to_string(), "https://b:2380");

        let plain = JoinUrl::parse(&format!("http://10.0.0.9/{TOKEN}")).expect("etcd's form");
        assert_eq!(plain.secret.expose()[1], 0x23);
        assert!(plain.token_is_secret);
    }

    #[test]
    fn parses_an_invite_url() {
        let text =
            format!("https://10.0.0.1,[fe80::1]:99/join/89ab0123cdef4567#{SECRET}.{}", pin());
        let url = JoinUrl::parse(&text).expect("a URL");

        let Discovery::Members { hosts, pin } = &url.discovery else { panic!("{url:?}") };
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        assert_eq!(hosts, ["https://10.0.0.1:2380", "https://[fe80::1]:99"]);
        assert_eq!(url.token, "89ab0123cdef4567");
        assert_eq!(pin.len(), 32);

        let mdns = format!("mdns:///join/89ab0123cdef4567#{SECRET}.{}", self::pin());
        assert!(matches!(JoinUrl::parse(&mdns).expect("a URL").discovery, Discovery::Mdns { .. }));
    }

    #[test]
    fn the_secret_is_not_shown() {
        let url = JoinUrl::parse(&format!("http://h/{TOKEN}#{SECRET}")).expect("a URL");
        assert!(!format!("{url:?}").contains("255"), "{url:?}");
    }

    #[test]
    fn rejects_https_for_a_discovery_service() {
        for url in [
            format!("https://h:2379/{TOKEN}#{SECRET}"),
            "https://discovery.etcd.io/3e86b599".into(),
        ] {
            let error = JoinUrl::parse(&url).expect_err(&url).to_string();
            assert!(error.contains("needs http:// for a discovery service"), "{error}");
            assert!(!error.contains(SECRET), "{error}");
        }
    }

    #[test]
    fn tolerates_changes_by_mail_and_chat_programs() {
        let url =
            format!("https://10.0.0.1:2380,10.0.0.2:2380/join/89ab0123cdef4567#{SECRET}.{}", pin());
        let parsed = JoinUrl::parse(&url).expect("a URL");
        let (front, back) = url.split_at(60);

        for text in [
            format!(" {url}\r\n"),
            format!("\u{feff}<{url}>"),
            format!("“{url}”."),
            format!("'{front}\r\n  {back}'"),
            format!("{front}\\\n{back}"),
            format!("{front}\u{200b}\u{a0}{back}"),
            url.replace('#', "%23"),
            url.replace('#', "%23").replace(',', "%2C").replace("https:", "HTTPS:"),
            url.to_ascii_uppercase(),
            url.replace(',', ", "),
        ] {
            assert!(JoinUrl::looks_like_url(&text), "{text}");
            assert_eq!(JoinUrl::parse(&text).as_ref(), Ok(&parsed), "{text}");
        }

        assert_eq!(JoinUrl::parse(&format!("{url}\n{url}")), Err(JoinUrlError::SeveralUrls));

        assert_eq!(JoinUrl::parse("“MDNS”").map(|url| url.discovery), Ok(Discovery::AnnounceOnly));
        assert!(!JoinUrl::looks_like_url("kitchen"));
        assert!(!JoinUrl::looks_like_url("/boot/solder.url"));
    }

    #[test]
    fn rejects_invalid_urls_without_showing_the_secret() {
        let invalid_urls = [
            "".to_owned(),
            "10.0.0.1".into(),
            "ftp://h/x".into(),
            format!("http:///{TOKEN}"),
            "http://h".into(),
            "http://h/short".into(),
            format!("http://h/{TOKEN}#short"),
            format!("http://h/{TOKEN}#{SECRET}0"),
            format!("https://h/{TOKEN}#{SECRET}.{}", pin()),
            format!("https://h/join/89ab0123cdef4567#{SECRET}"),
            format!("https://h/join/89ab0123cdef4567#{SECRET}.ab"),
            format!("mdns://h/join/89ab0123cdef4567#{SECRET}.{}", pin()),
            format!("http://{}/{TOKEN}#{SECRET}", ["h"; 17].join(",")),
            format!("http://h,,g/{TOKEN}#{SECRET}"),
            format!("http://h/{TOKEN}#{}", "\u{fc}".repeat(16)),
        ];

        for url in invalid_urls {
            let error = JoinUrl::parse(&url).expect_err(&url).to_string();
            assert!(!error.contains(SECRET), "{error}");
        }
    }
}
