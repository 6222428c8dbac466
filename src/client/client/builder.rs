//! Creates a client from addresses, a token file and a CA file.
//!
//! A program that names one board should survive the loss of that board. So the client lists the
//! members once, and adds the addresses that it can use just as it uses the given ones:
//!
//! - With HTTPS, every HTTPS address. The CA proves that the server belongs to the cluster.
//! - With plain HTTP over the network, every such address.
//! - With plain HTTP on loopback, the loopback addresses at which this cluster responds. Another
//!   board's `127.0.0.1` may be an unrelated server here.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use solder_common::input;
use solder_common::tls::{Trust, read_certificates};

use super::{Client, ClientError, Endpoint, Error, Options, Security};
use crate::rpc::{KnownMembersResponse, MemberListRequest};

/// Each unreachable address delays a call during an outage. This many cover every voter.
const LEARNED_ENDPOINTS_MAX: usize = 8;

/// One address or several: `"board1"`, `"board1:2379,board2:2379"`, `["board1", "board2"]`.
///
/// An address is a host, with an optional port and an optional `http://` or `https://`, or
/// `unix://PATH`. The default port is 2379. The default scheme is HTTPS if there is a
/// [CA file](ClientBuilder::ca_file), and HTTP otherwise.
#[derive(Clone, Debug)]
pub struct Addresses(Vec<String>);

impl<T: AsRef<str>> FromIterator<T> for Addresses {
    fn from_iter<I: IntoIterator<Item = T>>(lists: I) -> Addresses {
        let mut addresses = Vec::new();
        for list in lists {
            addresses.extend(input::split_commas(list.as_ref()).map(str::to_owned));
        }
        Addresses(addresses)
    }
}

impl From<&str> for Addresses {
    fn from(list: &str) -> Addresses {
        Addresses::from_iter([list])
    }
}

impl From<String> for Addresses {
    fn from(list: String) -> Addresses {
        Addresses::from_iter([list])
    }
}

impl From<&String> for Addresses {
    fn from(list: &String) -> Addresses {
        Addresses::from_iter([list])
    }
}

impl<T: AsRef<str>, const N: usize> From<[T; N]> for Addresses {
    fn from(list: [T; N]) -> Addresses {
        Addresses::from_iter(list)
    }
}

impl<T: AsRef<str>> From<&[T]> for Addresses {
    fn from(list: &[T]) -> Addresses {
        Addresses::from_iter(list)
    }
}

impl<T: AsRef<str>> From<Vec<T>> for Addresses {
    fn from(list: Vec<T>) -> Addresses {
        Addresses::from_iter(list)
    }
}

impl<T: AsRef<str>> From<&Vec<T>> for Addresses {
    fn from(list: &Vec<T>) -> Addresses {
        Addresses::from_iter(list)
    }
}

/// Connects with an access token. [`Client::builder`] creates it.
///
/// `solder access new NAME --token-file token --ca-file ca.crt` writes both files.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ClientBuilder {
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

impl Client {
    /// Connects without a token, as a program on a board does. From another machine, use
    /// [`Client::builder`].
    ///
    /// Fails if none of the [addresses](Addresses) responds within about ten seconds. Afterwards
    /// the client reconnects automatically. See [Outages](crate#outages).
    pub async fn connect(addresses: impl Into<Addresses>) -> Result<Client, Error> {
        Client::builder().connect(addresses).await
    }

    /// Prepares to connect with a token file and a CA file.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

impl ClientBuilder {
    /// Sends the access token in this file with every request.
    pub fn token_file(self, path: impl Into<PathBuf>) -> ClientBuilder {
        ClientBuilder { token_file: Some(path.into()), ..self }
    }

    /// Uses HTTPS, and trusts only servers with a certificate from the CA in this file.
    pub fn ca_file(self, path: impl Into<PathBuf>) -> ClientBuilder {
        ClientBuilder { ca_file: Some(path.into()), ..self }
    }

    /// Reads the files, and connects as [`Client::connect`] does.
    pub async fn connect(self, addresses: impl Into<Addresses>) -> Result<Client, Error> {
        let mut options = self.options(addresses.into())?;
        let client = Client::new(options.clone());

        let members = match client.call_retrying(&MemberListRequest::default()).await {
            Ok(members) => members,
            // The token is valid, but may not list the members.
            Err(ClientError::Refused { code: ClientError::PERMISSION_DENIED, .. }) => {
                return Ok(client);
            }
            Err(error) => return Err(error.into()),
        };

        // Start with the address that has just responded.
        let responding = client.current_endpoint();
        let position = options.endpoints.iter().position(|endpoint| endpoint == responding);
        options.endpoints.rotate_left(position.unwrap_or(0));
        options.endpoints.extend(other_boards(&client, members).await);
        Ok(Client::new(options))
    }

    fn options(&self, Addresses(addresses): Addresses) -> Result<Options, Error> {
        if addresses.is_empty() {
            return Err(Error::Invalid("no address was given. Example: localhost:2379".to_owned()));
        }

        let authorization = self.token_file.as_deref().map(read_authorization).transpose()?;
        let security = self.ca_file.as_deref().map(read_security).transpose()?;

        let mut endpoints = Vec::new();
        for address in &addresses {
            let endpoint = parse_endpoint(address, security.as_ref()).map_err(Error::Invalid)?;
            if authorization.is_some() && !endpoint.is_tls() && !is_local(&endpoint) {
                return Err(Error::Invalid(format!(
                    "the token would be sent to {endpoint} unencrypted. Pass the cluster's CA \
                     certificate to `ca_file`, and use https"
                )));
            }
            endpoints.push(endpoint);
        }
        Ok(Options { authorization, ..Options::new(endpoints) })
    }
}

fn parse_endpoint(address: &str, security: Option<&Arc<Security>>) -> Result<Endpoint, String> {
    let endpoint = Endpoint::parse_with_unix_sockets(address)?;
    let Some(security) = security else {
        if endpoint.is_tls() {
            return Err(format!(
                "{endpoint} needs the cluster's CA certificate. Pass its file to \
                 `Client::builder().ca_file`"
            ));
        }
        return Ok(endpoint);
    };

    let has_scheme = address.contains("://") || endpoint.socket_path().is_some();
    let endpoint = if has_scheme { endpoint } else { format!("https://{endpoint}").parse()? };
    Ok(endpoint.secured(security))
}

/// Returns the `Authorization` header for the token in a file.
fn read_authorization(path: &Path) -> Result<String, Error> {
    let invalid = |reason: &dyn ToString| {
        let path = path.display();
        Error::Invalid(format!("cannot use the token file {path}: {}", reason.to_string()))
    };

    let bytes = input::read_settings_file(path).map_err(|error| invalid(&error))?;
    let text = input::decode_text(&bytes).map_err(|error| invalid(&error))?;
    let token = input::unquote(&text);

    let is_one_word = token.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_one_word || !token.contains('.') || token.contains("://") {
        return Err(invalid(
            &"it does not contain NAME.SECRET. Create it with `solder access new NAME \
              --token-file FILE`",
        ));
    }
    Ok(format!("Bearer {token}"))
}

fn read_security(path: &Path) -> Result<Arc<Security>, Error> {
    let invalid = |reason: String| Error::Invalid(format!("cannot use the CA file: {reason}"));

    let authorities = read_certificates(path).map_err(|error| invalid(error.to_string()))?;
    let security = Security::new(&Trust::Authorities(authorities), None, None).map_err(invalid)?;
    Ok(Arc::new(security))
}

/// Returns true for loopback and for a unix socket.
fn is_local(endpoint: &Endpoint) -> bool {
    let name = endpoint.name();
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns one usable endpoint for each member, except the member that has responded.
async fn other_boards(client: &Client, mut list: KnownMembersResponse) -> Vec<Endpoint> {
    let header = list.header.unwrap_or_default();
    list.members.retain(|member| member.id != header.member_id);
    list.members.sort_by_key(|member| member.is_learner);

    let mut endpoints = Vec::new();
    for member in list.members.iter().take(LEARNED_ENDPOINTS_MAX) {
        for url in &member.client_urls {
            if let Some(endpoint) = usable_endpoint(client, url, header.cluster_id).await {
                endpoints.push(endpoint);
                break;
            }
        }
    }
    endpoints.retain(|endpoint| !is_given(client, endpoint));
    endpoints
}

fn is_given(client: &Client, endpoint: &Endpoint) -> bool {
    client.options().endpoints.iter().any(|given| given.host() == endpoint.host())
}

/// Applies the rules in the module's header to a member's URL.
async fn usable_endpoint(client: &Client, url: &str, cluster_id: u64) -> Option<Endpoint> {
    let given = client.current_endpoint();
    let mut endpoint: Endpoint = url.parse().ok()?;
    if endpoint.is_tls() != given.is_tls() {
        return None;
    }
    if let Some(security) = given.shared_security() {
        endpoint = endpoint.secured(&security);
    }

    if !is_local(&endpoint) {
        return (endpoint.is_tls() || !is_local(given)).then_some(endpoint);
    }
    if !is_local(given) {
        return None;
    }

    let mut options = client.with_short_timeout().for_endpoint(&endpoint).options().clone();
    // Without TLS, nothing has shown yet that this server may see the token.
    if !endpoint.is_tls() {
        options.authorization = None;
    }
    let header = Client::new(options).known_members().await.ok()?.header?;
    (header.cluster_id == cluster_id).then_some(endpoint)
}
