//! Finds the instances of a service.
//!
//! They come from a board's catalog instead of from the keys. The catalog also knows drains and the
//! services of offline boards, and probes services itself if its data is stale.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::Deserialize;
use solder_client_base::types::KeyRange;

use super::{KEY_PREFIX, Services, normalize_name};
use crate::client::{ClientError, Error, ErrorKind};
use crate::rpc::{Kind, RangeRequest, RangeResponse};

/// A healthy instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceInstance {
    /// The IP address or host name.
    pub host: String,
    /// The port, or 0 if the service was registered without one.
    pub port: u16,
    /// Whether the port is a UDP port.
    pub udp: bool,
    /// The board that holds the registration.
    pub board: String,
    /// Distinguishes the instances on one board.
    pub id: String,
    /// The tags that it was registered with.
    pub tags: Vec<String>,
    /// The metadata that it was registered with.
    pub meta: BTreeMap<String, String>,
    /// How often clients should choose this instance, relative to others. It is 0 for a standby.
    pub weight: u16,
}

impl ServiceInstance {
    /// Returns `HOST:PORT`, for `TcpStream::connect` or a URL. An IPv6 address has brackets.
    pub fn address(&self) -> String {
        solder_client_base::input::url::join_port(&self.host, self.port)
    }
}

/// What a board knows about one service, or about all services.
pub struct RawListing {
    /// The catalog's JSON. `None` if there is no such service, or if the server is etcd.
    pub catalog: Option<String>,
    /// The instances' keys. `None` if the board could not confirm that it has all changes.
    pub keys: Option<RangeResponse>,
}

/// An instance in the catalog's JSON.
#[derive(Deserialize)]
struct ListedInstance {
    healthy: bool,
    /// The first is the address that most machines can reach.
    #[serde(default)]
    addresses: Vec<IpAddr>,
    #[serde(default)]
    host: String,
    #[serde(default)]
    port: u16,
    #[serde(default)]
    udp: bool,
    #[serde(default)]
    tags: Vec<String>,
    #[serde(default)]
    meta: BTreeMap<String, String>,
    weight: Option<u16>,
}

impl Services {
    /// Returns the healthy instances of a service, one for each address. The list is empty if there
    /// are none. It has standbys only while no other instance is healthy.
    ///
    /// This also works without a quorum. An access token needs `--read-prefix services/NAME/`.
    ///
    /// ```no_run
    /// # use std::error::Error;
    /// # async fn example(client: solder_client::Client) -> Result<(), Box<dyn Error>> {
    /// let brokers = client.services().resolve("mqtt").await?;
    /// let broker = brokers.first().ok_or("no MQTT broker is running")?;
    /// let stream = smol::net::TcpStream::connect(broker.address()).await?;
    /// # Ok(()) }
    /// ```
    pub async fn resolve(&self, name: &str) -> Result<Vec<ServiceInstance>, Error> {
        let name = normalize_name(name)?;
        let read = |client| Services { client }.read_instances(name.clone());
        Ok(self.client.retrying(Kind::Read, read).await.map_err(|fault| fault.error)?)
    }

    /// Like `resolve`, for a valid name, and without waiting for an outage to end.
    pub(super) async fn read_instances(
        self,
        service: String,
    ) -> Result<Vec<ServiceInstance>, ClientError> {
        let Some(json) = self.read_listing(Some(&service)).await?.catalog else {
            return Ok(Vec::new());
        };
        let listed = serde_json::from_str(&json);
        Ok(select_usable(&service, listed.map_err(|error| self.client.invalid_response(&error))?))
    }

    /// Lists one service, whose name must be valid and in lower case, or all services.
    pub(crate) async fn read_listing(
        &self,
        service: Option<&str>,
    ) -> Result<RawListing, ClientError> {
        let (prefix, path) = match service {
            Some(name) => (format!("{KEY_PREFIX}{name}/"), format!("/services/{name}")),
            None => (KEY_PREFIX.to_owned(), "/services".to_owned()),
        };
        let KeyRange { key, range_end } = KeyRange::prefix(prefix.as_bytes());

        // A linearizable read selects an up-to-date board, and waits until that board has all
        // changes. Without a leader, it fails immediately instead of waiting.
        let client = self.client.requiring_leader();
        let keys = match client.range(&RangeRequest { key, range_end, ..Default::default() }).await
        {
            Err(error) if lacks_quorum(&error) => None,
            keys => Some(keys?),
        };

        // Boards that do not respond may have used up the time, although one board does.
        let time_left = client.time_left().max(client.options().dial_timeout);
        let catalog = match client.ending_in(time_left).request_text("GET", &path).await {
            Err(error) if error.kind() == ErrorKind::HttpStatus(404) => None,
            body => Some(body?),
        };
        Ok(RawListing { catalog, keys })
    }
}

/// Returns whether a read has failed for lack of a leader or a quorum, or has timed out. The board
/// can then still list what it knows.
fn lacks_quorum(error: &ClientError) -> bool {
    let kind = error.kind();
    match error {
        ClientError::Refused {
            code: ClientError::UNAVAILABLE | ClientError::DEADLINE_EXCEEDED,
            ..
        } => kind.is_etcd_error() && kind != ErrorKind::IsLearner,
        _ => *error == ClientError::DeadlineExceeded,
    }
}

/// The keys of `listed` are `BOARD`, or `BOARD/ID` unless the ID is the service's name.
fn select_usable(service: &str, listed: BTreeMap<String, ListedInstance>) -> Vec<ServiceInstance> {
    let mut instances = Vec::new();
    for (label, instance) in listed {
        let ListedInstance { healthy, addresses, host, port, udp, tags, meta, weight } = instance;
        let host = addresses.first().map_or(host, IpAddr::to_string);
        if healthy && !host.is_empty() {
            let (board, id) = label.split_once('/').unwrap_or((&label, service));
            let (board, id, weight) = (board.to_owned(), id.to_owned(), weight.unwrap_or(1));
            instances.push(ServiceInstance { host, port, udp, board, id, tags, meta, weight });
        }
    }

    if instances.iter().any(|instance| instance.weight > 0) {
        instances.retain(|instance| instance.weight > 0);
    }

    // Several boards can register the same address, for example that of a printer.
    let mut seen = BTreeSet::new();
    instances.retain(|instance| seen.insert((instance.address(), instance.udp)));
    instances
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(json: &str) -> Vec<String> {
        let instances = select_usable("web", serde_json::from_str(json).unwrap());
        instances.iter().map(ServiceInstance::address).collect()
    }

    #[test]
    fn returns_each_healthy_address_once() {
        let json = r#"{
            "attic": {"addresses": ["fd00::7", "10.0.0.7"], "port": 80, "healthy": true, "new": 1},
            "cellar": {"addresses": ["10.0.0.8"], "port": 80, "healthy": false},
            "hall/nas": {"addresses": [], "host": "nas.lan", "port": 81, "healthy": true},
            "shed/nas": {"addresses": [], "host": "nas.lan", "port": 81, "healthy": true}
        }"#;

        assert_eq!(addresses(json), ["[fd00::7]:80", "nas.lan:81"]);
    }

    #[test]
    fn returns_a_standby_only_without_another_instance() {
        let json = |is_healthy: bool| {
            format!(
                r#"{{"attic": {{"addresses": ["10.0.0.7"], "port": 80, "healthy": true, "weight": 0}},
                    "hall": {{"addresses": ["10.0.0.8"], "port": 80, "healthy": {is_healthy}}}}}"#
            )
        };

        assert_eq!(addresses(&json(true)), ["10.0.0.8:80"]);
        assert_eq!(addresses(&json(false)), ["10.0.0.7:80"]);
    }
}
