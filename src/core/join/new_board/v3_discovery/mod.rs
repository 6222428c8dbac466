//! etcd's v3 discovery: `--discovery-token` and `--discovery-endpoints`. The members of a new cluster
//! find each other through keys in another cluster, the *service*, which may be Solder or etcd.
//!
//! ```text
//!   /_etcd/registry/TOKEN/_config/size    3                           written by the operator
//!   /_etcd/registry/TOKEN/members/ID      hall=http://10.0.0.2:2380   written by each member
//! ```
//!
//! The result replaces `--initial-cluster`, and nothing else. Unlike a discovery URL, the token is no
//! credential, and the members get no keys. `roster` selects the founders.

mod roster;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::logging::RateLimit;
use solder_base::secret::Secret;
use solder_base::tls::{self, TlsFileError, Trust};
use solder_base::types::{AuthError, KeyRange, NodeId};
use solder_client::client::{Client, ClientError, Endpoint, Options, Security};
use solder_client::internal::ErrorKind;
use solder_client::rpc::{AuthenticateRequest, PutRequest, RangeRequest};
use solder_datadir::board::InitialCluster;

use self::roster::{OwnEntry, Roster};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A registration is under a kilobyte, and a cluster has few.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The settings of v3 discovery. The files are read only by a member that has no data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct V3Discovery {
    pub token: String,
    pub endpoints: Vec<Endpoint>,
    pub ca_file: Option<PathBuf>,
    /// The client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    pub skips_verification: bool,
    /// The user's name and password.
    pub login: Option<(String, Secret)>,
}

#[derive(Debug, thiserror::Error)]
pub enum V3DiscoveryError {
    #[error(
        "discovery: {0}. Check --discovery-cacert and --discovery-user, and that \
         --discovery-endpoints names a cluster, not `solder discovery serve`"
    )]
    Request(#[from] ClientError),
    #[error("discovery: {0}")]
    TlsFile(#[from] TlsFileError),
    #[error("discovery: {0}. Check --discovery-cert, --discovery-key and --discovery-cacert")]
    Tls(String),
    #[error(
        "discovery: size key not found. Check --discovery-token, or store the number of members at \
         the discovery service, in the key {key}"
    )]
    NoSize { key: String },
    #[error("discovery: size key is bad. Store a positive number in {key}, without other text")]
    BadSize { key: String },
    #[error(
        "discovery: cluster is full, because {size} other members have registered. Add this member \
         with `solder member add`, and start it with the printed settings instead of discovery"
    )]
    Full { size: usize },
    #[error(
        "discovery: two members have the {what}. Give each member its own --name and \
         --initial-advertise-peer-urls. If a member has changed its URLs, delete its old key under \
         /_etcd/registry/ at the discovery service"
    )]
    Duplicate { what: String },
    #[error("discovery: the key {key} is not in the form NAME=URL. Delete it, or use a new token")]
    BadRegistration { key: String },
}

impl V3Discovery {
    /// Registers this member, and waits for the others. Retries while the service is unavailable.
    /// `on_wait` receives the reason for each pause.
    pub async fn find_members(
        &self,
        id: NodeId,
        name: &str,
        peer_urls: &[String],
        on_wait: &dyn Fn(&str),
    ) -> Result<InitialCluster, V3DiscoveryError> {
        let prefix = format!("/_etcd/registry/{}/", self.token);
        let own = OwnEntry::new(&prefix, id, name, peer_urls);
        let client = self.client()?;
        let mut has_registered = false;
        let mut reminder = RateLimit::backing_off();

        loop {
            let reason = match self.attempt(&client, &prefix, &own, &mut has_registered).await {
                Ok(roster) => match roster.founders(&own)? {
                    Some(members) => return Ok(members),
                    None => roster.progress(),
                },
                Err(V3DiscoveryError::Request(error)) if error.is_transient() => {
                    format!("cannot use the discovery service: {error}")
                }
                Err(error) => return Err(error),
            };

            on_wait(&reason);
            if reminder.try_acquire(Instant::now()).is_some() {
                log::warn!("waiting to create the cluster: {reason}");
            }
            Timer::after(POLL_INTERVAL).await;
        }
    }

    /// Registers this member unless it has done so, and returns the current registrations.
    async fn attempt(
        &self,
        client: &Client,
        prefix: &str,
        own: &OwnEntry,
        has_registered: &mut bool,
    ) -> Result<Roster, V3DiscoveryError> {
        let client = self.log_in(client).await?;
        let roster = read_roster(&client, prefix).await?;
        if *has_registered && roster.lists(own) {
            return Ok(roster);
        }

        roster.check_admits(own)?;
        // If the token has a lease, the registration expires with it.
        let (key, value) = (own.key.clone(), own.value.clone());
        client
            .put(&PutRequest { key, value, lease: roster.lease, ..PutRequest::default() })
            .await?;
        *has_registered = true;
        read_roster(&client, prefix).await
    }

    fn client(&self) -> Result<Client, V3DiscoveryError> {
        let mut endpoints = self.endpoints.clone();
        if endpoints.iter().any(Endpoint::is_tls) {
            let security = Arc::new(self.security()?);
            endpoints = endpoints.into_iter().map(|endpoint| endpoint.secured(&security)).collect();
        }
        Ok(Client::new(Options { answer_bytes_max: RESPONSE_BYTES_MAX, ..Options::new(endpoints) }))
    }

    fn security(&self) -> Result<Security, V3DiscoveryError> {
        let trust = match &self.ca_file {
            _ if self.skips_verification => Trust::Any,
            Some(path) => Trust::Authorities(tls::read_certificates(path)?),
            None => Trust::Authorities(tls::system_authorities()?),
        };
        let identity = match &self.identity {
            Some((cert, key)) => Some((tls::read_certificates(cert)?, tls::read_private_key(key)?)),
            None => None,
        };
        Security::new(&trust, identity, None).map_err(V3DiscoveryError::Tls)
    }

    /// Each attempt logs in again, because the wait can outlast a login's token.
    async fn log_in(&self, client: &Client) -> Result<Client, ClientError> {
        let Some((name, password)) = &self.login else { return Ok(client.clone()) };

        let request =
            AuthenticateRequest { name: name.clone(), password: password.expose().clone() };
        let authorization = match client.call(&request).await {
            Ok(response) => Some(response.token),
            Err(error) if error.kind() == ErrorKind::Auth(AuthError::NotEnabled) => None,
            Err(error) => return Err(error),
        };
        Ok(Client::new(Options { authorization, ..client.options().clone() }))
    }
}

async fn read_roster(client: &Client, prefix: &str) -> Result<Roster, V3DiscoveryError> {
    let KeyRange { key, range_end } = KeyRange::prefix(prefix.as_bytes());
    let response =
        client.range(&RangeRequest { key, range_end, ..RangeRequest::default() }).await?;
    Roster::new(prefix, response.kvs)
}
