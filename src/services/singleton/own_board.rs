//! Finds this board's name and address in the member list of its server.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use solder_base::signal::{join_all, within};
use solder_base::system::{host_name, is_own_address};
use solder_client::client::{Client, ClientError, Endpoint};
use solder_client::rpc::{Member, MemberListResponse};
use solder_datadir::board::service_address;

/// A name server that hangs must not keep the board out of the lock's queue.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A few members are enough to find the cluster's network.
const LOOKUPS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct OwnBoard {
    /// `None` on a machine that uses the server of another board.
    member: Option<Member>,
    other_urls: Vec<String>,
    other_addresses: Vec<IpAddr>,
}

impl OwnBoard {
    pub(super) async fn find(client: &Client) -> Result<OwnBoard, ClientError> {
        let mut board = OwnBoard::default();
        let Some(list) = local_member_list(client).await? else {
            board.other_urls = client.options().endpoints.iter().map(ToString::to_string).collect();
            return Ok(board);
        };

        let own_id = list.header.map(|header| header.member_id);
        for member in list.members {
            if Some(member.id) == own_id {
                board.member = Some(member);
            } else {
                board.other_urls.extend(member.peer_urls);
            }
        }
        Ok(board)
    }

    pub(super) fn name(&self) -> String {
        let name = self.member.as_ref().map(|member| member.name.clone());
        name.filter(|name| !name.is_empty()).unwrap_or_else(host_name)
    }

    /// Resolves the other members' URLs, for `address`.
    pub(super) async fn locate_members(&mut self) {
        let lookups = self.other_urls.iter().take(LOOKUPS_MAX).map(async |url| {
            let endpoint: Endpoint = url.parse().ok()?;
            let addresses = within(LOOKUP_TIMEOUT, endpoint.resolve()).await?.ok()?;
            // Members prefer IPv4 too, which sorts first.
            addresses.iter().map(|address| address.ip()).min()
        });
        self.other_addresses = join_all(lookups).await.into_iter().flatten().collect();
    }

    /// The address that the server gives to this board's other services.
    pub(super) fn address(&self) -> IpAddr {
        let own_urls = self.member.as_ref().map_or(&[][..], |member| &member.peer_urls);
        service_address(own_urls, self.other_addresses.iter().copied())
            .unwrap_or(Ipv4Addr::LOCALHOST.into())
    }
}

/// Asks the server on this machine. If there are other endpoints, that server may be down.
async fn local_member_list(client: &Client) -> Result<Option<MemberListResponse>, ClientError> {
    let endpoints = &client.options().endpoints;

    for endpoint in endpoints {
        let addresses = endpoint.resolve().await.unwrap_or_default();
        if !addresses.iter().any(|address| is_own_address(address.ip())) {
            continue;
        }

        match client.for_endpoint(endpoint).known_members().await {
            Ok(list) => return Ok(Some(list)),
            Err(error) if error.is_transient() && endpoints.len() == 1 => return Err(error),
            Err(_) => {}
        }
    }
    Ok(None)
}
