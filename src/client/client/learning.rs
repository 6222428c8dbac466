//! Learns the addresses of the other boards, when the client connects and while it runs.
//!
//! A program that names one board should survive the loss of that board. So the client lists the
//! members, and adds the addresses that it can use just as it uses the given ones:
//!
//! - With HTTPS, every HTTPS address. The CA proves that the server belongs to the cluster.
//! - With plain HTTP over the network, every such address.
//! - With plain HTTP on loopback, the loopback addresses at which this cluster responds. Another
//!   board's `127.0.0.1` may be an unrelated server here.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_io::Timer;

use super::handle::{CallMode, Shared};
use super::{Client, ClientError, Endpoint, Error, Options, background};
use crate::rpc::{MemberListRequest, MemberListResponse};

/// Each unreachable address delays a call during an outage. This many cover every voter.
const LEARNED_ENDPOINTS_MAX: usize = 8;

/// The list is read from one board's memory, so it is cheap. It must be read before the last known
/// address stops working.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Connects, and learns the addresses. A task then keeps them current until the client is dropped.
pub(super) async fn start_learning(client: &Client) -> Result<(), Error> {
    let list = match client.call_retrying(&MemberListRequest::default()).await {
        Ok(list) => list,
        // The token is valid, but may not list the members.
        Err(ClientError::Refused { code: ClientError::PERMISSION_DENIED, .. }) => return Ok(()),
        Err(error) => return Err(error.into()),
    };

    let responder = list.header.as_ref().map(|header| header.member_id);
    let member = list.members.iter().find(|member| Some(member.id) == responder);
    let learner = Learner {
        shared: Arc::downgrade(&client.shared),
        options: client.options.clone(),
        given: client.current_endpoint(),
        aliases: member.map(|member| member.client_urls.clone()).unwrap_or_default(),
    };

    learner.learn(client, list).await;
    background::spawn(learner.run()).detach();
    Ok(())
}

struct Learner {
    shared: Weak<Shared>,
    options: Arc<Options>,
    /// The given endpoint that has responded first.
    given: Arc<Endpoint>,
    /// The URLs that the board at `given` had then. They lead to the same place.
    aliases: Vec<String>,
}

impl Learner {
    async fn run(self) {
        loop {
            Timer::after(REFRESH_INTERVAL).await;
            let Some(shared) = self.shared.upgrade() else { return };
            let options = self.options.clone();
            let client =
                Client { options, timeout: REFRESH_INTERVAL, mode: CallMode::default(), shared };

            match client.known_members().await.map_err(Error::from) {
                Ok(list) => self.learn(&client, list).await,
                // Each further attempt would count as a failed login.
                Err(error) if error.is_denied() => return,
                Err(error) => log::debug!("listing the boards: {error}"),
            }
        }
    }

    /// Gives the client one usable endpoint for each member.
    async fn learn(&self, client: &Client, mut list: MemberListResponse) {
        let cluster_id = list.header.unwrap_or_default().cluster_id;
        list.members.retain(|member| member.client_urls != self.aliases);
        list.members.sort_by_key(|member| member.is_learner);

        let mut learned: Vec<Arc<Endpoint>> = Vec::new();
        for member in list.members.iter().take(LEARNED_ENDPOINTS_MAX) {
            for url in &member.client_urls {
                if let Some(endpoint) = self.usable_endpoint(client, url, cluster_id).await {
                    learned.extend((!learned.contains(&endpoint)).then_some(endpoint));
                    break;
                }
            }
        }

        let mut pool = client.pool();
        learned.retain(|endpoint| !pool.given().contains(endpoint));
        pool.set_learned(learned);
    }

    /// Applies the rules in the module's header to a member's URL.
    async fn usable_endpoint(
        &self,
        client: &Client,
        url: &str,
        cluster_id: u64,
    ) -> Option<Arc<Endpoint>> {
        let given = &self.given;
        let mut endpoint: Endpoint = url.parse().ok()?;
        if endpoint.is_tls() != given.is_tls() {
            return None;
        }
        if let Some(known) = client.pool().all().iter().find(|it| it.host() == endpoint.host()) {
            return Some(known.clone());
        }
        if let Some(security) = given.shared_security() {
            endpoint = endpoint.secured(&security);
        }

        if !is_local(&endpoint) {
            return (endpoint.is_tls() || !is_local(given)).then(|| endpoint.into());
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
        (header.cluster_id == cluster_id).then(|| endpoint.into())
    }
}

/// Returns true for loopback and for a unix socket.
pub(super) fn is_local(endpoint: &Endpoint) -> bool {
    let name = endpoint.name();
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
