//! The saved login: the access token that commands on this machine use to reach a cluster.
//!
//! ```text
//!   ~/.config/solder/   0700
//!     login.toml        0600   board addresses and key hashes, token name and secret, CA fingerprint
//!     ca.crt                   the CA's certificate, for curl and other programs
//! ```

use std::fs::{self, DirBuilder};
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use solder_base::input::{self, Url};
use solder_base::secret::Secret;
use solder_base::system::{if_exists, write_atomic};
use solder_base::tls::{Trust, pem};
use solder_base::types::from_hex;
use solder_client::client::{Client, Endpoint, Security};
use solder_client::rpc::{KnownMember, KnownMembersResponse};
use solder_cluster::access::{AccessUrl, AccessUrlError};
use solder_cluster::board::distinct;

use crate::{CliError, CliResult};

/// The maximum number of saved addresses. More would not make a command more likely to succeed.
const BOARDS_MAX: usize = 8;

/// Up to this many of the saved addresses are host names, which stay valid when all IP addresses
/// change.
const NAMES_MAX: usize = 3;

const FILE_HEADER: &str =
    "# Made by `solder login`. Keep this file secret: anyone with a copy can use the cluster.\n";

/// Why an access token cannot be used to connect.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum LoginError {
    #[error(transparent)]
    Url(#[from] AccessUrlError),
    #[error("login.toml contains an invalid board key")]
    InvalidBoardKey,
    /// The client library rejected an address or the TLS settings, with this message.
    #[error("{0}")]
    Client(String),
}

/// The contents of `login.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Login {
    /// `host:port` of the boards.
    pub(crate) boards: Vec<String>,
    /// The part after `/access/` of the URL that `solder access new` printed.
    #[serde(serialize_with = "Secret::serialize_exposed")]
    access: Secret,
    /// Hex SHA-256 hashes of the boards' HTTPS keys. The secret is sent only to servers with one of
    /// these keys, because a removed or stolen board keeps its certificate. If empty, any
    /// certificate signed by the CA is trusted. That happens when a board runs version 0.1, which
    /// does not publish its key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    keys: Vec<String>,
}

impl Login {
    /// Loads the saved login, or returns `None` if there is none. Fails if the file is unusable.
    pub(crate) fn load() -> CliResult<Option<Login>> {
        let Some(path) = config_dir().map(|dir| dir.join("login.toml")) else { return Ok(None) };
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            // The file belongs to another user, for example after `su`. Ignore it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(None),
            text => text.map_err(|error| CliError::file(&path, &error))?,
        };

        let unusable = |reason: &str| {
            let path = path.display();
            CliError::other(format!("cannot use {path}: {reason}. Run `solder login` again"))
        };
        let login: Login = toml::from_str(&text).map_err(|error| unusable(error.message()))?;
        login.url().map_err(|error| unusable(&error.to_string()))?;
        Ok(Some(login))
    }

    /// `text` is the URL as the user gave it.
    pub(crate) fn new(url: &AccessUrl, text: &str) -> Login {
        let access = text.split_once("/access/").map_or("", |(_, access)| access);
        Login { boards: url.hosts.clone(), access: access.into(), keys: Vec::new() }
    }

    /// Discards the key hashes, so that any board with a certificate from the CA is trusted.
    pub(crate) fn without_keys(self) -> Login {
        Login { keys: Vec::new(), ..self }
    }

    pub(crate) fn url(&self) -> Result<AccessUrl, AccessUrlError> {
        AccessUrl::parse(&format!(
            "https://{}/access/{}",
            self.boards.join(","),
            self.access.expose()
        ))
    }

    /// Updates the saved list of boards, and stops trusting removed boards. Errors are ignored,
    /// because the old list is still usable.
    pub(crate) async fn refresh(self, client: &Client) {
        let Some(path) = config_dir().map(|dir| dir.join("login.toml")) else { return };
        let Ok(list) = client.known_members().await else { return };

        let login = self.clone().with_members(&list);
        if login != self {
            let _ = write_atomic(&path, &login.to_toml());
        }
    }

    /// Updates the addresses and the trusted keys from the member list. The published keys replace
    /// the saved keys if at least one is published, and either all HTTPS boards have published a
    /// key or keys are already saved. Otherwise the saved keys stay, so a new login does not lock
    /// out a board that runs version 0.1.
    pub(crate) fn with_members(self, list: &KnownMembersResponse) -> Login {
        let has_https = |member: &&KnownMember| {
            member.client_urls.iter().any(|url| Url::https_host(url).is_some())
        };
        let published = list.members.iter().filter(|member| !member.https_key.is_empty());
        let mut published: Vec<String> = published.map(|member| member.https_key.clone()).collect();
        published.sort();
        let all_published =
            list.members.iter().filter(has_https).all(|member| !member.https_key.is_empty());

        // If all boards have published keys before, a board without one is new and will publish its
        // key soon.
        let use_published = !published.is_empty() && (all_published || !self.keys.is_empty());
        let keys = if use_published { published } else { self.keys };
        Login { boards: boards(list, &self.boards), keys, access: self.access }
    }

    fn to_toml(&self) -> String {
        format!("{FILE_HEADER}{}", toml::to_string(self).expect("a login serializes to TOML"))
    }

    /// The TLS trust settings and credentials for this cluster's HTTPS endpoints.
    pub(crate) fn security(&self) -> Result<Security, LoginError> {
        let url = self.url()?;
        if self.keys.is_empty() {
            return security(&url);
        }

        let keys: Option<Vec<[u8; 32]>> = self.keys.iter().map(|key| from_hex(key)).collect();
        let trust = Trust::Known(keys.ok_or(LoginError::InvalidBoardKey)?);
        Security::new(&trust, None, Some(authorization(&url))).map_err(LoginError::Client)
    }

    /// The saved boards as endpoints, with TLS settings and credentials.
    pub(crate) fn endpoints(&self) -> Result<Vec<Endpoint>, LoginError> {
        secure_endpoints(&self.url()?, self.security()?)
    }

    /// Saves the login and the CA certificate. Returns the path of the certificate.
    pub(crate) fn save(&self, ca: &[u8]) -> CliResult<PathBuf> {
        let dir = config_dir().ok_or_else(|| {
            CliError::other("cannot save the login, because this user has no home directory")
        })?;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        created.map_err(|error| CliError::file(&dir, &error))?;

        let ca_path = dir.join("ca.crt");
        write_atomic(&ca_path, &pem("CERTIFICATE", ca))
            .and_then(|()| fs::set_permissions(&ca_path, fs::Permissions::from_mode(0o644)))
            .map_err(|error| CliError::file(&ca_path, &error))?;

        let path = dir.join("login.toml");
        write_atomic(&path, &self.to_toml()).map_err(|error| CliError::file(&path, &error))?;
        Ok(ca_path)
    }

    /// Deletes the saved login. Fails if there is none.
    pub(crate) fn delete() -> CliResult {
        let dir = config_dir().unwrap_or_default();
        let path = dir.join("login.toml");
        let removed =
            if_exists(fs::remove_file(&path)).map_err(|error| CliError::file(&path, &error))?;
        if removed.is_none() {
            return Err(CliError::other("not logged in"));
        }

        // The CA certificate is not secret, so a failure to delete it does not matter.
        let _ = fs::remove_file(dir.join("ca.crt"));
        Ok(())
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

/// `$XDG_CONFIG_HOME/solder`, usually `~/.config/solder`.
fn config_dir() -> Option<PathBuf> {
    let base = match std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from) {
        Some(path) if path.is_absolute() => path,
        _ => input::home()?.join(".config"),
    };
    Some(base.join("solder"))
}

/// Builds the list of addresses to save, with IP addresses first and host names last. Within each
/// group, the published HTTPS addresses come first, then the `known` addresses, then names guessed
/// as `MEMBER.local`.
fn boards(list: &KnownMembersResponse, known: &[String]) -> Vec<String> {
    let mut published = Vec::new();
    let mut guessed = Vec::new();
    for member in &list.members {
        for address in member.client_urls.iter().filter_map(|url| Url::https_host(url)) {
            if !member.name.is_empty()
                && let Some((_, port)) = address.rsplit_once(':')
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
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    let without_zone = host.split_once('%').map_or(host, |(ip, _)| ip);
    without_zone.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A board that was removed, or whose card was stolen, still has its certificate.
    #[test]
    fn only_known_boards_get_the_secret() {
        let member = |key: &str| KnownMember {
            client_urls: vec!["https://10.0.0.5:2379".into()],
            https_key: key.repeat(32),
            ..KnownMember::default()
        };
        let login = |keys: &[&str]| Login {
            boards: Vec::new(),
            access: Secret::default(),
            keys: keys.iter().map(|key| key.repeat(32)).collect(),
        };
        let learned = |known: &[&str], published: &[&str]| {
            let members = published.iter().map(|key| member(key)).collect();
            let list = KnownMembersResponse { members, ..KnownMembersResponse::default() };
            login(known)
                .with_members(&list)
                .keys
                .iter()
                .map(|key| key[..2].to_owned())
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(learned(&[], &["0a", "0b"]), "0a 0b");
        assert_eq!(learned(&[], &["0a", ""]), "", "a board that runs an older version");
        assert_eq!(
            learned(&["0a", "0b"], &["0a", ""]),
            "0a",
            "0b was removed, and the new board will publish its key soon"
        );
        assert_eq!(learned(&["0a"], &[""]), "0a");
    }

    #[test]
    fn a_login_as_it_is_kept() {
        let given = format!(
            "https://10.0.0.5:2379,10.0.0.6:2379/access/laptop#{}.{}",
            "0f".repeat(16),
            "a0".repeat(32)
        );
        let url = AccessUrl::parse(&given).expect("a valid URL");
        let login = Login::new(&url, &given);
        let text = toml::to_string(&login).expect("a login serializes to TOML");
        assert_eq!(toml::from_str::<Login>(&text).as_ref(), Ok(&login));
        assert_eq!(login.url(), Ok(url));
        let endpoints = login.endpoints().expect("valid endpoints");
        assert_eq!(
            endpoints.iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["https://10.0.0.5:2379", "https://10.0.0.6:2379"]
        );
    }

    /// The IP addresses of all boards may change at the same time.
    #[test]
    fn names_stay_behind_however_many_addresses_there_are() {
        let member = |name: &str, network: u8| KnownMember {
            name: name.into(),
            client_urls: (1..=4).map(|host| format!("http://10.0.{network}.{host}:2379")).collect(),
            ..KnownMember::default()
        };
        let members = vec![member("kitchen", 1), member("hall", 2), member("attic", 3)];
        let list = KnownMembersResponse { members, ..KnownMembersResponse::default() };
        let known = ["solder.example:2379", "10.0.9.9:2379"].map(str::to_owned);
        let kept = boards(&list, &known);
        assert_eq!(kept.len(), BOARDS_MAX);
        assert_eq!(kept[0], "10.0.1.1:2379");
        assert_eq!(kept[5..], ["solder.example:2379", "kitchen.local:2379", "hall.local:2379"]);
        let none = boards(&KnownMembersResponse::default(), &known);
        assert_eq!(none, ["10.0.9.9:2379", "solder.example:2379"], "addresses need no resolver");
    }
}
