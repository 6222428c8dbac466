//! Finds the endpoints for commands that query each endpoint separately. These come from
//! `--endpoints` or, with `--cluster`, from the members' published client URLs.
//!
//! A published URL may lead to a different member. `http://localhost:2379` leads to the board that
//! runs the command, and a shared host name leads to any board with that name. So the member ID in
//! each response is compared with the expected ID, and no board is counted twice.
//!
//! The request for such a member is then *relayed*: the board that the command is connected to
//! passes it on over the peer connections. Output names a relayed member instead of showing its
//! URL. In etcdctl mode nothing is relayed, and the member is skipped.

use std::fmt::Display;

use solder_base::input::url::UnixUrl;
use solder_base::input::{Url, natural_order};
use solder_client::client::{Client, ClientError, Endpoint};
use solder_client::internal::ErrorKind;
use solder_client::rpc::{Member, RelayAction, RelayRequest, RelayResponse, ResponseHeader};
use solder_datadir::board;

use crate::support::systemd::server_down;
use crate::{CliError, CliResult, Format, Session};

/// An endpoint to query, and the member that is expected there.
pub(crate) struct Target {
    pub(crate) endpoint: Endpoint,
    /// The member that published the endpoint. `None`: `--endpoints` named it.
    pub(crate) member: Option<Member>,
    /// The other members report it as unreachable.
    is_down: bool,
    /// Another member may respond at this endpoint, so an extra request checks the ID after an
    /// error. etcdctl does not do this.
    needs_id_check: bool,
    /// Other members publish the same URL, so people cannot tell the member by it.
    is_shared: bool,
}

/// Why a target gave no usable response.
pub(crate) enum TargetError {
    /// The member returned an error, or the request failed.
    Failed(ClientError),
    /// The member's published URL does not lead to it from this machine. Holds the explanation.
    Misrouted(String),
    /// Like `Misrouted`, but the other members also report the member as unreachable.
    Down(String),
    /// The request was relayed, and has failed.
    Relayed(ClientError),
}

impl TargetError {
    /// Whether the request has not reached the member because of its URL.
    pub(crate) fn is_misrouted(&self) -> bool {
        matches!(self, TargetError::Misrouted(_) | TargetError::Down(_))
    }
}

pub(crate) async fn find(cluster: bool, session: &Session) -> CliResult<Vec<Target>> {
    if !cluster {
        let given = session.endpoints().iter().cloned();
        return Ok(given.map(|endpoint| Target::new(endpoint, None)).collect());
    }

    let failed = |error: &dyn Display| {
        CliError::other(format!("failed to fetch endpoints from etcd cluster member list: {error}"))
    };
    let mut list = session.members().await.map_err(|error| failed(&error).caused_by(error))?;
    if !session.as_etcdctl {
        list.members.sort_by(|left, right| natural_order(&left.name, &right.name));
    }

    let mut endpoints = Vec::new();
    let mut members = Vec::new();
    for member in &list.members {
        for url in tcp_urls(member) {
            endpoints.push(url.parse::<Endpoint>().map_err(|error| failed(&error))?);
            members.push(member.clone());
        }
    }

    let has_urls = list.members.iter().any(|member| !member.client_urls.is_empty());
    if has_urls && endpoints.is_empty() {
        return Err(failed(&"no member advertises an http:// or https:// URL"));
    }

    // Add this client's TLS settings, or else the local board's access token.
    let endpoints = session.with_security(endpoints).await;
    let mut targets: Vec<Target> = endpoints
        .into_iter()
        .zip(members)
        .map(|(endpoint, member)| Target::new(endpoint, Some(member)))
        .collect();

    // A replacement board often has the address of the board that it replaced.
    let is_shared = |target: &Target| {
        let url = target.endpoint.to_string();
        let published = list.members.iter().flat_map(|member| &member.client_urls);
        published.filter(|other| **other == url).count() > 1
    };
    let is_ambiguous = |target: &Target| target.is_loopback() || is_shared(target);
    if !session.as_etcdctl && targets.iter().any(is_ambiguous) {
        let roles = session.client.cluster_roles().await.unwrap_or_default();
        for target in &mut targets {
            let id = target.member.as_ref().map(|member| member.id);
            target.is_down = roles.unreached.iter().any(|unreached| Some(unreached.id) == id);
            target.needs_id_check = is_ambiguous(target);
            target.is_shared = is_shared(target);
        }
    }
    Ok(targets)
}

/// Builds a request that the connected board passes on to the member `id`.
pub(crate) fn relay_request(id: u64, action: RelayAction, session: &Session) -> RelayRequest {
    // The board gives up before this client does, so that its explanation arrives.
    let timeout = session.client.options().command_timeout.mul_f64(0.9);

    let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
    RelayRequest::default().id(id).action(action).timeout_ms(timeout_ms)
}

/// Whether a request could not be relayed because the server lacks that call, as etcd does.
fn is_relay_unsupported(error: &ClientError) -> bool {
    error.kind() == ErrorKind::HttpStatus(404)
        || matches!(error, ClientError::Refused { code: ClientError::NOT_FOUND, .. })
}

/// Returns a member's client URLs, except for unix sockets, which may be on another machine. Prints
/// a warning if that excludes the member.
fn tcp_urls(member: &Member) -> Vec<&String> {
    let is_unix = |url: &str| UnixUrl::parse(url).is_some();
    let urls: Vec<&String> = member.client_urls.iter().filter(|url| !is_unix(url)).collect();

    if urls.is_empty() && !member.client_urls.is_empty() {
        errln!("{} was skipped, because it advertises only unix sockets", name_and_id(member));
    }
    urls
}

impl Target {
    fn new(endpoint: Endpoint, member: Option<Member>) -> Target {
        Target { endpoint, member, is_down: false, needs_id_check: false, is_shared: false }
    }

    /// Builds the request that relays `action` to the expected member.
    pub(crate) fn relay_request(&self, action: RelayAction, session: &Session) -> RelayRequest {
        relay_request(self.member.as_ref().map_or(0, |member| member.id), action, session)
    }

    /// Relays a request after the endpoint has turned out to be `misrouted`. If that is not
    /// possible, returns the reason why the endpoint cannot be used.
    pub(crate) async fn relay(
        &self,
        request: &RelayRequest,
        misrouted: TargetError,
        session: &Session,
    ) -> Result<RelayResponse, TargetError> {
        if session.as_etcdctl {
            return Err(misrouted);
        }

        session.client.call(request).await.map_err(|error| match misrouted {
            misrouted @ TargetError::Misrouted(_) if is_relay_unsupported(&error) => misrouted,
            down @ TargetError::Down(_) => down,
            _ => TargetError::Relayed(error),
        })
    }

    /// Checks that the endpoint leads to the expected member, before a request that is expensive or
    /// whose response has no member ID.
    pub(crate) async fn check_route(&self, client: &Client) -> Result<(), TargetError> {
        if self.member.is_some() {
            self.verify(client, client.status().await, |status| &status.header).await?;
        }
        Ok(())
    }

    /// Whether another member may respond at this endpoint.
    pub(crate) fn is_ambiguous(&self) -> bool {
        self.needs_id_check
    }

    /// The member's name, or the endpoint if no member is expected there.
    pub(crate) fn name(&self) -> String {
        match &self.member {
            Some(member) if member.name.is_empty() => name_and_id(member),
            Some(member) => member.name.clone(),
            None => self.endpoint.to_string(),
        }
    }

    /// How the output refers to this target: by its URL if that has led to it, and otherwise by its
    /// name. People also get the name instead of a URL that several members share.
    pub(crate) fn label(&self, is_misrouted: bool, session: &Session) -> String {
        let is_for_people = matches!(session.style.format, Format::Simple | Format::Table);
        let needs_name = is_misrouted || (self.is_shared && is_for_people);
        if needs_name && !session.as_etcdctl { self.name() } else { self.endpoint.to_string() }
    }

    /// Returns `result` unless the endpoint turns out not to lead to the expected member.
    pub(crate) async fn verify<T>(
        &self,
        client: &Client,
        result: Result<T, ClientError>,
        header: impl Fn(&T) -> &Option<ResponseHeader>,
    ) -> Result<T, TargetError> {
        let is_unreachable = matches!(result, Err(ClientError::Unreachable(_)));
        let responder = match &result {
            Ok(result) => header(result).clone(),
            // An error response has no member ID. A status response has one, even if the member is
            // unhealthy.
            Err(_) if self.needs_id_check && !is_unreachable => {
                client.status().await.ok().and_then(|status| status.header)
            }
            Err(_) => None,
        };
        let responder = responder.map(|header| header.member_id);

        match self.misrouting(responder, is_unreachable) {
            Some(reason) if self.is_down => Err(TargetError::Down(reason)),
            Some(reason) => Err(TargetError::Misrouted(reason)),
            None => result.map_err(TargetError::Failed),
        }
    }

    /// Explains why the endpoint does not lead to its member, if it does not. `responder` is the
    /// member ID in the response, if there was a response with an ID.
    ///
    /// That is the case if another member responded, or if a loopback URL is unreachable and its
    /// member runs on another machine. An endpoint from `--endpoints` has no expected member, so it
    /// is never misrouted.
    fn misrouting(&self, responder: Option<u64>, is_unreachable: bool) -> Option<String> {
        let member = self.member.as_ref()?;
        let name = name_and_id(member);
        let url = &self.endpoint;
        let id = member.id;

        let responder = responder.unwrap_or(id);
        let is_another = responder != id;
        // The URL is a loopback address without a server, and the member runs on another machine.
        let is_remote =
            || is_unreachable && !member.peer_urls.iter().any(|url| board::is_local_url(url));

        let is_loopback = self.is_loopback();
        let is_misrouted = is_another || (is_loopback && is_remote());
        if !is_misrouted {
            return None;
        }

        match (is_loopback, self.is_down) {
            (true, true) => Some(format!(
                "{name} is unreachable from the other members. Check that it is running and that \
                 its network is up"
            )),
            (true, false) => Some(format!(
                "{name} was skipped, because it serves only local clients, at {url}. To enable \
                 HTTPS for other machines, run `solder access new NAME` on that board"
            )),
            (false, true) => Some(format!(
                "{name} is unreachable from the other members, and its URL {url} now leads to \
                 member {responder:x}. If the board was replaced, remove the old member with \
                 `solder member remove {id:x}`"
            )),
            (false, false) => Some(format!(
                "{name} was skipped, because its advertised URL {url} leads to member \
                 {responder:x}. Start the skipped member with its own address in \
                 --advertise-client-urls"
            )),
        }
    }

    /// Prints why there is no response. `operation` names the operation, for the "Failed to"
    /// message.
    pub(crate) fn print_error(&self, operation: impl Display, reason: &TargetError) {
        match reason {
            TargetError::Misrouted(reason) | TargetError::Down(reason) => errln!("{reason}"),
            failed => errln!("Failed to {operation} ({})", self.describe(failed)),
        }
    }

    /// Explains why there is no response.
    pub(crate) fn describe(&self, reason: &TargetError) -> String {
        match reason {
            TargetError::Failed(error) => self.explain(error),
            TargetError::Relayed(error) => error.to_string(),
            TargetError::Misrouted(reason) | TargetError::Down(reason) => reason.clone(),
        }
    }

    /// Why a call to this endpoint failed, with the name of the member that serves there.
    pub(crate) fn explain(&self, error: &ClientError) -> String {
        match (error, &self.member) {
            (ClientError::Unreachable(tried), Some(member)) => {
                let why = Vec::from_iter(tried.iter().map(|(_, reason)| &**reason)).join(", ");
                let name = name_and_id(member);
                let url = &self.endpoint;
                format!(
                    "cannot connect to {name} at {url}: {why}. Check that the member is running \
                     and that its network is up"
                )
            }
            (ClientError::Unreachable(_), None) => {
                format!("{error}: {}", server_down([&*self.endpoint.to_string()]))
            }
            (ClientError::DeadlineExceeded, _) => {
                format!(
                    "{error}: the server accepts connections but does not respond. Check whether \
                     its process is stopped or its disk is stuck"
                )
            }
            _ => error.to_string(),
        }
    }

    fn is_loopback(&self) -> bool {
        Url::parse(&self.endpoint.to_string()).is_ok_and(|url| url.is_loopback())
    }
}

/// A member's name, then its id.
pub(crate) fn name_and_id(member: &Member) -> String {
    match &*member.name {
        "" => format!("member {:x}", member.id),
        name => format!("{name} ({:x})", member.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(url: &str, peer_url: &str) -> Target {
        let member = Member {
            id: 0xb,
            name: "shed".into(),
            peer_urls: vec![peer_url.into()],
            ..Member::default()
        };
        Target::new(url.parse().expect("an endpoint"), Some(member))
    }

    #[test]
    fn a_response_of_another_member_does_not_count() {
        let remote_peer = "https://192.0.2.7:2380";
        let only_itself = |reason: Option<String>| {
            reason.is_some_and(|reason| {
                reason.starts_with("shed (b) was skipped, because it serves only local clients")
            })
        };
        for url in ["http://localhost:2379", "http://127.0.0.1:2379", "http://[::1]:2379"] {
            assert_eq!(
                target(url, remote_peer).misrouting(Some(0xb), false),
                None,
                "{url}: its own answer"
            );
            assert!(only_itself(target(url, remote_peer).misrouting(Some(0xa), false)), "{url}");
            assert!(
                only_itself(target(url, remote_peer).misrouting(None, true)),
                "{url}: nothing listens there"
            );
            let here = target(url, "http://127.0.0.1:2380");
            assert_eq!(here.misrouting(None, true), None, "{url}: that member is down");
        }
        let down = Target { is_down: true, ..target("http://localhost:2379", remote_peer) };
        let reason = down.misrouting(Some(0xa), false).expect("another answered");
        assert!(reason.starts_with("shed (b) is unreachable from the other members"), "{reason}");
        let named = target("http://raspberrypi:2379", remote_peer);
        assert_eq!(
            (named.misrouting(Some(0xb), false), named.misrouting(None, true)),
            (None, None)
        );
        let reason = named.misrouting(Some(0xa), false).expect("another answered");
        assert!(
            reason.contains("leads to member a. Start the skipped member with its own address"),
            "{reason}"
        );
        let replaced = Target { is_down: true, ..target("http://10.0.0.2:2379", remote_peer) };
        let reason = replaced.misrouting(Some(0xa), false).expect("another answered");
        assert!(
            reason.contains("leads to member a. If the board was replaced, remove the old member"),
            "{reason}"
        );
        let refused = ClientError::Unreachable(vec![(String::new(), "connection refused".into())]);
        let reason = replaced.explain(&refused);
        assert!(
            reason.starts_with(
                "cannot connect to shed (b) at http://10.0.0.2:2379: connection refused"
            ),
            "{reason}"
        );
        let given = Target { member: None, ..named };
        assert_eq!(given.misrouting(Some(0xa), false), None, "any member is right");
    }
}
