//! A login: an access token with which commands on this machine reach a cluster, and the boards
//! that may receive its secret. `saved_logins` stores them.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use solder_auth::{AccessUrl, AccessUrlError};
use solder_base::input::Url;
use solder_base::input::url::{Address, split_port};
use solder_base::secret::Secret;
use solder_base::tls::Trust;
use solder_base::types::{from_hex, hex};
use solder_client::client::{Endpoint, Security};
use solder_client::rpc::{Member, MemberListResponse};
use solder_datadir::board::distinct;

/// The maximum number of saved addresses. More would not make a command more likely to succeed.
const BOARDS_MAX: usize = 8;

/// Up to this many of the saved addresses are host names, which stay valid when all IP addresses
/// change.
const NAMES_MAX: usize = 3;

/// How much of the CA's fingerprint names a cluster in the list of logins.
const CLUSTER_NAME_BYTES: usize = 4;

/// Why an access token cannot be used to connect.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum LoginError {
    #[error(transparent)]
    Url(#[from] AccessUrlError),
    #[error("the saved login contains an invalid board key. Run `solder login --forget-boards`")]
    InvalidBoardKey,
    /// The client library rejected an address or the TLS settings, with this message.
    #[error("{0}")]
    Client(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredLogin", into = "StoredLogin")]
pub(crate) struct Login {
    /// The token's URL, with the boards' latest addresses.
    url: AccessUrl,
    /// Hex SHA-256 hashes of the boards' HTTPS keys. The secret is sent only to servers with one of
    /// these keys, because a removed or stolen board keeps its certificate. If empty, any
    /// certificate signed by the CA is trusted. That happens when a board publishes no key, as with
    /// the operator's own certificate.
    keys: Vec<String>,
}

/// A login in a file.
#[derive(Serialize, Deserialize)]
struct StoredLogin {
    /// `host:port` of the boards.
    boards: Vec<String>,
    /// The part after `/access/` of the URL that `solder access new` printed.
    #[serde(serialize_with = "Secret::serialize_exposed")]
    access: Secret,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    keys: Vec<String>,
}

impl From<Login> for StoredLogin {
    fn from(Login { url, keys }: Login) -> StoredLogin {
        let AccessUrl { hosts, credential, pin } = url;
        let access = format!("{}#{}.{}", credential.name, credential.secret.expose_hex(), hex(pin));
        StoredLogin { boards: hosts, access: Secret::new(access), keys }
    }
}

impl TryFrom<StoredLogin> for Login {
    type Error = AccessUrlError;

    fn try_from(stored: StoredLogin) -> Result<Login, AccessUrlError> {
        let url = format!("https://{}/access/{}", stored.boards.join(","), stored.access.expose());
        Ok(Login { url: AccessUrl::parse(&url)?, keys: stored.keys })
    }
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.full_name(), self.boards().join(", "))
    }
}

impl Login {
    /// A login that trusts any board with a certificate from the CA.
    pub(crate) fn new(url: AccessUrl) -> Login {
        Login { url, keys: Vec::new() }
    }

    pub(crate) fn url(&self) -> &AccessUrl {
        &self.url
    }

    /// The name of the access token.
    pub(crate) fn name(&self) -> &str {
        &self.url.credential.name
    }

    /// `NAME@CLUSTER`. A cluster is named after its CA, because a restore changes the cluster's ID.
    pub(crate) fn full_name(&self) -> String {
        format!("{}@{}", self.name(), hex(&self.url.pin[..CLUSTER_NAME_BYTES]))
    }

    /// `host:port` of the boards. There is at least one.
    pub(crate) fn boards(&self) -> &[String] {
        &self.url.hosts
    }

    /// Whether `typed` is this login's `NAME`, `NAME@CLUSTER` or `NAME@ADDRESS`. The address may
    /// lack its port and `.local`.
    pub(crate) fn matches(&self, typed: &str) -> bool {
        let mut names = vec![self.name().to_owned(), self.full_name()];
        for address in self.boards() {
            let forms = [address.as_str(), host(address), host(address).trim_end_matches(".local")];
            names.extend(forms.map(|form| format!("{}@{form}", self.name())));
        }
        names.iter().any(|name| name.eq_ignore_ascii_case(typed))
    }

    pub(crate) fn has_token_of(&self, other: &Login) -> bool {
        self.url.credential == other.url.credential
    }

    /// Whether `old` has the same cluster and name. If its secret differs, it is no longer valid.
    pub(crate) fn replaces(&self, old: &Login) -> bool {
        // Several clusters can have the same CA, such as the operator's own. Only a login's first
        // address counts, because the last ones are guessed from the boards' names.
        let shares_key = self.keys.iter().any(|key| old.keys.contains(key));
        let shares_address =
            old.boards().contains(&self.boards()[0]) || self.boards().contains(&old.boards()[0]);
        let is_same_cluster = self.url.pin == old.url.pin && (shares_key || shares_address);
        self.has_token_of(old) || (is_same_cluster && self.name() == old.name())
    }

    /// Whether this login knows the key of every board that `other` would connect to.
    pub(crate) fn trusts_boards_of(&self, other: &Login) -> bool {
        !other.keys.is_empty() && other.keys.iter().all(|key| self.keys.contains(key))
    }

    /// Updates the addresses and the trusted keys from the member list. The published keys replace
    /// the saved keys if at least one is published, and either all HTTPS boards have published a
    /// key or keys are already saved. Otherwise the saved keys stay, so a new login does not lock
    /// out a board that publishes no key.
    pub(crate) fn with_members(self, list: &MemberListResponse) -> Login {
        let has_https =
            |member: &&Member| member.client_urls.iter().any(|url| Url::https_host(url).is_some());
        let published = list.members.iter().filter(|member| !member.https_key.is_empty());
        let mut published: Vec<String> = published.map(|member| member.https_key.clone()).collect();
        published.sort();
        let all_published =
            list.members.iter().filter(has_https).all(|member| !member.https_key.is_empty());

        // If all boards have published keys before, a board without one is new and will publish its
        // key soon.
        let use_published = !published.is_empty() && (all_published || !self.keys.is_empty());
        let keys = if use_published { published } else { self.keys };
        let hosts = boards(list, &self.url.hosts);
        Login { url: AccessUrl { hosts, ..self.url }, keys }
    }

    /// The TLS trust settings and credentials for this cluster's HTTPS endpoints.
    pub(crate) fn security(&self) -> Result<Security, LoginError> {
        if self.keys.is_empty() {
            return security(&self.url);
        }

        let keys: Option<Vec<[u8; 32]>> = self.keys.iter().map(|key| from_hex(key)).collect();
        let trust = Trust::Known(keys.ok_or(LoginError::InvalidBoardKey)?);
        Security::new(&trust, None, Some(authorization(&self.url))).map_err(LoginError::Client)
    }

    /// The saved boards as endpoints, with TLS settings and credentials.
    pub(crate) fn endpoints(&self) -> Result<Vec<Endpoint>, LoginError> {
        secure_endpoints(&self.url, self.security()?)
    }
}

/// The endpoints in an access token's URL, configured with its secret and its pinned CA.
pub(crate) fn endpoints(url: &AccessUrl) -> Result<Vec<Endpoint>, LoginError> {
    secure_endpoints(url, security(url)?)
}

fn secure_endpoints(url: &AccessUrl, security: Security) -> Result<Vec<Endpoint>, LoginError> {
    let security = Arc::new(security);

    let mut endpoints = Vec::new();
    for host in &url.hosts {
        let endpoint: Endpoint = format!("https://{host}").parse().map_err(LoginError::Client)?;
        endpoints.push(endpoint.secured(&security));
    }
    Ok(endpoints)
}

pub(crate) fn security(url: &AccessUrl) -> Result<Security, LoginError> {
    Security::new(&Trust::Pinned(url.pin), None, Some(authorization(url)))
        .map_err(LoginError::Client)
}

fn authorization(url: &AccessUrl) -> String {
    format!("Bearer {}", url.credential.to_token())
}

/// Builds the list of addresses to save, with IP addresses first and host names last. Within each
/// group, the published HTTPS addresses come first, then the `known` addresses, then names guessed
/// as `MEMBER.local`.
fn boards(list: &MemberListResponse, known: &[String]) -> Vec<String> {
    let mut published = Vec::new();
    let mut guessed = Vec::new();
    for member in &list.members {
        for address in member.client_urls.iter().filter_map(|url| Url::https_host(url)) {
            if !member.name.is_empty()
                && let (_, Some(port)) = split_port(&address)
            {
                let url = format!("https://{}.local:{port}", member.name);
                guessed.extend(Url::https_host(&url));
            }
            published.push(address);
        }
    }

    let all = distinct(published.into_iter().chain(known.iter().cloned()).chain(guessed));
    let (mut names, mut ips): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|addr| has_host_name(addr));
    names.truncate(NAMES_MAX);
    ips.truncate(BOARDS_MAX - names.len());
    [ips, names].concat()
}

/// Whether `address` has a host name, such as `kitchen.local:2379`, rather than an IP address.
fn has_host_name(address: &str) -> bool {
    let host = host(address);
    let without_zone = host.split_once('%').map_or(host, |(ip, _)| ip);
    without_zone.parse::<IpAddr>().is_err()
}

/// Removes the port, and the brackets of an IPv6 address.
fn host(address: &str) -> &str {
    Address::parse(address).map_or(address, |address| address.host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(hosts: &str, secret_byte: &str) -> AccessUrl {
        let secret = secret_byte.repeat(16);
        let text = format!("https://{hosts}/access/laptop#{secret}.{}", "a0".repeat(32));
        AccessUrl::parse(&text).expect("a valid URL")
    }

    #[test]
    fn clusters_that_share_a_ca_have_separate_logins() {
        let home = Login::new(url("10.0.0.5:2379,pi.local:2379", "01"));
        let cabin = Login::new(url("10.0.1.5:2379,pi.local:2379", "02"));
        let renewed = Login::new(url("10.0.0.5:2379", "03"));

        assert!(!cabin.replaces(&home));
        assert!(renewed.replaces(&home));
        assert!(cabin.matches("laptop@10.0.1.5") && !home.matches("laptop@10.0.1.5"));
    }

    /// A board that was removed, or whose card was stolen, still has its certificate.
    #[test]
    fn only_known_boards_get_the_secret() {
        let member = |key: &str| Member {
            client_urls: vec!["https://10.0.0.5:2379".into()],
            https_key: key.repeat(32),
            ..Member::default()
        };
        let login = |keys: &[&str]| Login {
            url: url("10.0.0.5:2379", "0f"),
            keys: keys.iter().map(|key| key.repeat(32)).collect(),
        };
        let learned = |known: &[&str], published: &[&str]| {
            let members = published.iter().map(|key| member(key)).collect();
            let list = MemberListResponse { members, ..MemberListResponse::default() };
            login(known)
                .with_members(&list)
                .keys
                .iter()
                .map(|key| key[..2].to_owned())
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(learned(&[], &["0a", "0b"]), "0a 0b");
        assert_eq!(learned(&[], &["0a", ""]), "", "a board that publishes no key");
        assert_eq!(
            learned(&["0a", "0b"], &["0a", ""]),
            "0a",
            "0b was removed, and the new board will publish its key soon"
        );
        assert_eq!(learned(&["0a"], &[""]), "0a");
    }

    #[test]
    fn a_login_as_it_is_kept() {
        let login = Login::new(url("10.0.0.5:2379,10.0.0.6:2379", "0f"));
        let text = toml::to_string(&login).expect("a login serializes to TOML");
        assert_eq!(toml::from_str::<Login>(&text).as_ref(), Ok(&login));
        let endpoints = login.endpoints().expect("valid endpoints");
        assert_eq!(
            endpoints.iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["https://10.0.0.5:2379", "https://10.0.0.6:2379"]
        );
    }

    /// The IP addresses of all boards may change at the same time.
    #[test]
    fn names_stay_behind_however_many_addresses_there_are() {
        let member = |name: &str, network: u8| Member {
            name: name.into(),
            client_urls: (1..=4).map(|host| format!("http://10.0.{network}.{host}:2379")).collect(),
            ..Member::default()
        };
        let members = vec![member("kitchen", 1), member("hall", 2), member("attic", 3)];
        let list = MemberListResponse { members, ..MemberListResponse::default() };
        let known = ["solder.example:2379", "10.0.9.9:2379"].map(str::to_owned);
        let kept = boards(&list, &known);
        assert_eq!(kept.len(), BOARDS_MAX);
        assert_eq!(kept[0], "10.0.1.1:2379");
        assert_eq!(kept[5..], ["solder.example:2379", "kitchen.local:2379", "hall.local:2379"]);
        let none = boards(&MemberListResponse::default(), &known);
        assert_eq!(none, ["10.0.9.9:2379", "solder.example:2379"], "addresses need no resolver");
    }
}
