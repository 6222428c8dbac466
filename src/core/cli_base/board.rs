//! Finds the board on which a command runs.

use solder_base::system::{host_name, is_own_address};
use solder_client::client::{Client, Endpoint};

/// Whether the endpoint is on this machine. A command must start without a name server, so only
/// this machine's own names count.
pub fn is_local(endpoint: &Endpoint) -> bool {
    let name = endpoint.name();
    endpoint.socket_path().is_some()
        || name == "localhost"
        || name == host_name()
        || name.parse().is_ok_and(is_own_address)
}

/// Returns the name of the board on this machine, or `None` if the client has no endpoint here that
/// responds. The host name is no substitute, because all boards from one image share it.
pub(crate) async fn local_name(client: &Client) -> Option<String> {
    let endpoint = client.options().endpoints.iter().find(|endpoint| is_local(endpoint))?;
    let list = client.for_endpoint(endpoint).known_members().await.ok()?;

    let id = list.header?.member_id;
    let member = list.members.into_iter().find(|member| member.id == id)?;
    Some(member.name).filter(|name| !name.is_empty())
}
