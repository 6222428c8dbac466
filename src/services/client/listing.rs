//! Fetches the instances of all boards.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use solder_base::types::KeyRange;
use solder_cli::Session;
use solder_cli_base::{CliError, CliResult};
use solder_client::internal::RawListing;
use solder_client::rpc::RangeResponse;
use solder_service_runtime::{
    Instance, InstanceId, SERVICES_PREFIX, parse_instance_key, validate_name,
};

/// Instances by service, and then by `label`.
pub(crate) type Services = BTreeMap<String, BTreeMap<String, Instance>>;

pub(crate) struct ServiceListing {
    pub(crate) services: Services,
    /// The board could not confirm that it has all changes.
    is_local_view: bool,
}

impl ServiceListing {
    /// Fetches one service, or all services.
    pub(crate) async fn fetch(service: Option<&str>, session: &Session) -> CliResult<Self> {
        let service = service.map(validate_name).transpose().map_err(CliError::usage)?;
        // A separate client keeps a failover of this lookup from affecting the command's other
        // requests.
        let client = session.client.failing_without_leader();
        let RawListing { catalog, keys } = client.services().list(service.as_deref()).await?;

        let services = match (catalog, service) {
            (Some(body), Some(name)) => Services::from([(name, parse_json(&body)?)]),
            (Some(body), None) => parse_json(&body)?,
            (None, _) => keys.as_ref().map(from_keys).unwrap_or_default(),
        };
        Ok(ServiceListing { services, is_local_view: keys.is_none() })
    }

    /// Leaves the diagnosis to `solder status`, because scripts repeat their lookups.
    pub(crate) fn warn_if_local(&self) {
        if self.is_local_view {
            errln!(
                "Warning: this board's list of services may be out of date. See `solder status`"
            );
        }
    }
}

pub(crate) fn parse_json<T: DeserializeOwned>(body: &str) -> CliResult<T> {
    serde_json::from_str(body)
        .map_err(|error| CliError::other(format!("the response is invalid: {error}")))
}

pub(crate) fn key_range(service: Option<&str>) -> CliResult<KeyRange> {
    let prefix = match service.map(validate_name).transpose().map_err(CliError::usage)? {
        Some(name) => format!("{SERVICES_PREFIX}{name}/"),
        None => SERVICES_PREFIX.to_owned(),
    };
    Ok(KeyRange::prefix(prefix.as_bytes()))
}

/// Decodes service keys, and skips the invalid ones.
pub(crate) fn from_keys(response: &RangeResponse) -> Services {
    let mut services = Services::new();
    for kv in &response.kvs {
        if let Some((id, board)) = parse_instance_key(&kv.key)
            && let Some(instance) = Instance::parse(&kv.value)
        {
            services.entry(id.service.clone()).or_default().insert(label(&id, board), instance);
        }
    }
    services
}

/// `BOARD` for a service's default instance, and otherwise `BOARD/ID`.
pub(crate) fn label(id: &InstanceId, board: &str) -> String {
    if id.is_default() { board.to_owned() } else { format!("{board}/{}", id.id) }
}

/// Returns each instance with its ID and its board, sorted by service and label.
pub(crate) fn instances(
    services: &Services,
) -> impl Iterator<Item = (InstanceId, &str, &Instance)> {
    services.iter().flat_map(|(service, instances)| {
        instances.iter().map(move |(label, instance)| {
            let (board, id) = label.split_once('/').unwrap_or((label, service));
            (InstanceId::new(service, id), board, instance)
        })
    })
}

/// Returns the instances on one board.
pub(crate) fn on_board(services: &Services, board: &str) -> BTreeMap<InstanceId, Instance> {
    let own = instances(services).filter(|(_, owner, _)| *owner == board);
    own.map(|(id, _, instance)| (id, instance.clone())).collect()
}
