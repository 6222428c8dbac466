//! Creates a client from addresses, credentials and timeouts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use solder_client_base::input;
use solder_client_base::secret::Secret;
use solder_client_base::tls::{Trust, read_certificates};

use super::handle::CALL_TIMEOUT;
use super::learning::{is_local, start_learning};
use super::{Client, Endpoint, Error, Options, Security};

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

/// Connects with credentials, or with other timeouts. [`Client::builder`] creates it.
///
/// `solder access new NAME --token-file token --ca-file ca.crt` writes the files for
/// [`token_file`](ClientBuilder::token_file) and [`ca_file`](ClientBuilder::ca_file).
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ClientBuilder {
    credential: Option<Credential>,
    ca_file: Option<PathBuf>,
    timeout: Option<Duration>,
    connect_timeout: Option<Duration>,
}

#[derive(Clone, Debug)]
enum Credential {
    TokenFile(PathBuf),
    Token(Secret),
    Password { user: String, password: Secret },
}

impl Client {
    /// Connects without a token, as a program on a board does. From another machine, use
    /// [`Client::builder`].
    ///
    /// Fails if none of the [addresses](Addresses) responds within ten seconds. Afterwards the
    /// client reconnects automatically. See [Outages](crate#outages).
    pub async fn connect(addresses: impl Into<Addresses>) -> Result<Client, Error> {
        Client::builder().connect(addresses).await
    }

    /// Prepares to connect with credentials, or with other timeouts.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

impl ClientBuilder {
    /// Sends the access token in this file with every request.
    pub fn token_file(self, path: impl Into<PathBuf>) -> ClientBuilder {
        ClientBuilder { credential: Some(Credential::TokenFile(path.into())), ..self }
    }

    /// Like [`token_file`](ClientBuilder::token_file), with the content of that file.
    pub fn token(self, token: impl Into<String>) -> ClientBuilder {
        ClientBuilder { credential: Some(Credential::Token(Secret::new(token.into()))), ..self }
    }

    /// Logs in as a user from `solder user add`, instead of with a token. That needs `solder auth
    /// enable`. etcd does not accept this kind of login.
    ///
    /// The password crosses the network unencrypted only if an address starts with `http://`.
    pub fn password(self, user: impl Into<String>, password: impl Into<String>) -> ClientBuilder {
        let (user, password) = (user.into(), Secret::new(password.into()));
        ClientBuilder { credential: Some(Credential::Password { user, password }), ..self }
    }

    /// Uses HTTPS, and trusts only servers with a certificate from the CA in this file.
    pub fn ca_file(self, path: impl Into<PathBuf>) -> ClientBuilder {
        ClientBuilder { ca_file: Some(path.into()), ..self }
    }

    /// Sets how long a call may take, including retries. The default is ten seconds.
    ///
    /// One board gets five seconds of that time to respond, or half of it if that is more.
    pub fn timeout(self, timeout: Duration) -> ClientBuilder {
        ClientBuilder { timeout: Some(timeout), ..self }
    }

    /// Sets how long to wait for a connection to one board. The default is two seconds.
    pub fn connect_timeout(self, timeout: Duration) -> ClientBuilder {
        ClientBuilder { connect_timeout: Some(timeout), ..self }
    }

    /// Reads the files, and connects as [`Client::connect`] does.
    pub async fn connect(self, addresses: impl Into<Addresses>) -> Result<Client, Error> {
        let mut client = Client::new(self.options(addresses.into())?);
        client.timeout = self.timeout.unwrap_or(CALL_TIMEOUT);

        start_learning(&client).await?;
        client.options = Arc::new(client.current_options());
        Ok(client)
    }

    fn options(&self, Addresses(addresses): Addresses) -> Result<Options, Error> {
        if addresses.is_empty() {
            return Err(Error::Invalid("no address was given. Example: localhost:2379".to_owned()));
        }
        if [self.timeout, self.connect_timeout].contains(&Some(Duration::ZERO)) {
            return Err(Error::Invalid("a timeout is zero, so every call would fail".to_owned()));
        }

        let authorization = self.credential.as_ref().map(Credential::header).transpose()?;
        let security = self.ca_file.as_deref().map(read_security).transpose()?;

        let mut endpoints = Vec::new();
        for address in &addresses {
            let endpoint = parse_endpoint(address, security.as_ref()).map_err(Error::Invalid)?;
            if let Some(credential) = &self.credential {
                credential.check_transport(&endpoint)?;
            }
            endpoints.push(endpoint);
        }

        let mut options = Options { authorization, ..Options::new(endpoints) };
        if let Some(timeout) = self.timeout {
            options.command_timeout = options.command_timeout.clamp(timeout / 2, timeout);
        }
        options.dial_timeout = self.connect_timeout.unwrap_or(options.dial_timeout);
        Ok(options)
    }
}

impl Credential {
    /// Returns the value of the `Authorization` header.
    fn header(&self) -> Result<String, Error> {
        match self {
            Credential::TokenFile(path) => read_token(path).map_err(|reason| {
                Error::Invalid(format!("cannot use the token file {}: {reason}", path.display()))
            }),
            Credential::Token(token) => bearer(token.expose())
                .map_err(|reason| Error::Invalid(format!("cannot use the token: {reason}"))),
            Credential::Password { user, .. } if user.is_empty() || user.contains(':') => Err(
                Error::Invalid(format!("{user:?} is empty or has a colon, so it cannot log in")),
            ),
            Credential::Password { user, password } => {
                let pair = format!("{user}:{}", password.expose());
                Ok(format!("Basic {}", BASE64_STANDARD.encode(pair)))
            }
        }
    }

    /// A cluster with static flags may have users and no TLS, so a password can use plain HTTP on
    /// request.
    fn check_transport(&self, endpoint: &Endpoint) -> Result<(), Error> {
        let is_password = matches!(self, Credential::Password { .. });
        let is_requested = is_password && endpoint.to_string().contains("://");
        if endpoint.is_tls() || is_local(endpoint) || is_requested {
            return Ok(());
        }

        let (secret, alternative) = if is_password {
            ("password", "or put http:// before the address")
        } else {
            ("token", "and use https")
        };
        Err(Error::Invalid(format!(
            "the {secret} would be sent to {endpoint} unencrypted. Pass the cluster's CA \
             certificate to `ca_file`, {alternative}"
        )))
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
fn read_token(path: &Path) -> Result<String, String> {
    let bytes = input::read_settings_file(path).map_err(|error| error.to_string())?;
    bearer(&input::decode_text(&bytes).map_err(|error| error.to_string())?)
}

fn bearer(text: &str) -> Result<String, String> {
    let token = input::unquote(text);
    let is_one_word = token.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_one_word || !token.contains('.') || token.contains("://") {
        return Err("it does not contain NAME.SECRET. Create it with `solder access new NAME \
                    --token-file FILE`"
            .to_owned());
    }
    Ok(format!("Bearer {token}"))
}

fn read_security(path: &Path) -> Result<Arc<Security>, Error> {
    let invalid = |reason: String| Error::Invalid(format!("cannot use the CA file: {reason}"));

    let authorities = read_certificates(path).map_err(|error| invalid(error.to_string()))?;
    let security = Security::new(&Trust::Authorities(authorities), None, None).map_err(invalid)?;
    Ok(Arc::new(security))
}
