//! RPC handlers for cluster membership and cluster-wide settings.

use solder_base::types::{Bytes, Error, NodeId, Revision, hex};
use solder_client::rpc;
use solder_node::certificates::RenewalError;
use solder_node::member::{self, ClusterSettings, ClusterSettingsChange, MemberInfo};

use super::{Api, ApiError, ApiResult, Caller, HandlerResult, Need, Needs, UnaryHandler, invite};

impl UnaryHandler for rpc::MemberListRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::KnownMembersResponse> {
        let found = api.member.membership().list(self.linearizable).await?;
        let mut keys = api.member.auth().https_keys();
        let to_known = |info: MemberInfo| rpc::KnownMember {
            id: info.id.0,
            name: info.name,
            peer_urls: info.peer_urls,
            client_urls: info.client_urls,
            is_learner: info.is_learner,
            https_key: keys.remove(&info.id).unwrap_or_default(),
        };
        let members = found.into_iter().map(to_known).collect();
        Ok(rpc::KnownMembersResponse { header: header(api), members })
    }
}

impl UnaryHandler for rpc::MemberAddRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberAddResponse> {
        let added =
            api.member.membership().add(parse_peer_urls(&self.peer_urls)?, self.is_learner).await;
        let (new, all) = added.map_err(ApiError::from_write)?;
        Ok(rpc::MemberAddResponse {
            header: header(api),
            member: Some(member(new)),
            members: members(all),
        })
    }
}

/// The reason that is logged when `--stolen` revokes all invitations.
const STOLEN_REASON: &str = "a board's SD card was stolen";

impl UnaryHandler for rpc::MemberEndRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberEndResponse> {
        // Removes a member. If its SD card was stolen (`stolen`), this also revokes all invitations
        // and replaces the HTTPS CA. The response lists the open invitations (with `stolen`, the
        // revoked invitations), and in `accesses` the access tokens whose clients trust the old CA.
        let id = NodeId(self.id);
        let mut accesses = Vec::new();
        let open = api.member.joining().invitations().await.unwrap_or_default();
        let mut invitations: Vec<String> =
            open.into_iter().map(|invitation| invitation.id).collect();
        // A member that removes itself stops soon afterwards, so it must do this before the
        // removal.
        if self.stolen && id == api.member.id() {
            invitations = invite::revoke_all(api, STOLEN_REASON).await?;
            accesses = replace_ca(api).await?;
        }
        let remaining = match api.member.membership().remove(id).await {
            // The operator may learn only after the removal that the SD card was stolen.
            Err(Error::MemberNotFound)
                if self.stolen && api.member.membership().was_removed(id) =>
            {
                let linearizable = true;
                api.member.membership().list(linearizable).await?
            }
            remaining => remaining.map_err(ApiError::from_write)?,
        };
        if self.stolen && id != api.member.id() {
            invitations = invite::revoke_all(api, STOLEN_REASON).await?;
            accesses = replace_ca(api).await?;
        }
        let (header, members) = (header(api), members(remaining));
        Ok(rpc::MemberEndResponse {
            header,
            members,
            invitations,
            is_shut_out: self.stolen,
            accesses,
        })
    }
}

/// Requests a new HTTPS CA, because a stolen voter's SD card holds the CA key.
/// Returns the names of the access tokens, whose clients trust the old CA.
async fn replace_ca(api: &Api) -> HandlerResult<Vec<String>> {
    if api.member.certificates().request_new_https_ca().await.map_err(ApiError::from_write)? {
        Ok(api.member.auth().list_tokens().await?.into_iter().map(|access| access.name).collect())
    } else {
        Ok(Vec::new())
    }
}

impl UnaryHandler for rpc::MemberUpdateRequest {
    /// Validates the URLs first. etcd does not, and stops permanently after a URL that it cannot
    /// parse.
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberUpdateResponse> {
        let updated = api
            .member
            .membership()
            .update(NodeId(self.id), parse_peer_urls(&self.peer_urls)?)
            .await;
        let members = members(updated.map_err(ApiError::from_write)?);
        Ok(rpc::MemberUpdateResponse { header: header(api), members })
    }
}

impl UnaryHandler for rpc::MemberPromoteRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberPromoteResponse> {
        let promoted = api.member.membership().promote(NodeId(self.id)).await;
        api.counters.promoted(promoted.as_ref().err());
        let members = members(promoted.map_err(ApiError::from_write)?);
        Ok(rpc::MemberPromoteResponse { header: header(api), members })
    }
}

/// Renews the key of this member.
impl UnaryHandler for rpc::MemberRenewKeyRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberRenewKeyResponse> {
        renewed(api, api.member.certificates().renew_key().await)
    }
}

impl UnaryHandler for rpc::MemberRenewKeyOfRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberRenewKeyResponse> {
        renewed(api, api.member.certificates().renew_member_key(NodeId(self.id)).await)
    }
}

fn renewed(
    api: &Api,
    key: Result<Bytes, RenewalError>,
) -> HandlerResult<rpc::MemberRenewKeyResponse> {
    Ok(rpc::MemberRenewKeyResponse { header: header(api), key: hex(key.map_err(ApiError::from)?) })
}

impl UnaryHandler for rpc::ClusterSettingsRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ClusterSettingsResponse> {
        Ok(settings(api, &api.member.membership().cluster_settings().await?))
    }
}

impl UnaryHandler for rpc::ClusterSetRequest {
    /// Changes only the settings that the request specifies.
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ClusterSettingsResponse> {
        let requested = |number: u32| (number > 0).then_some(number);
        let change = ClusterSettingsChange {
            heartbeat_ms: requested(self.heartbeat_interval),
            election_ms: requested(self.election_timeout),
            // 0 leaves the setting unchanged. A negative number sets it to 0: operators then choose
            // the voters.
            voters_max: (self.voters != 0).then(|| u32::try_from(self.voters).unwrap_or(0)),
            replace_after_s: requested(self.replace_after),
            learners_max: requested(self.max_learners),
            size: requested(self.size),
        };
        if change == ClusterSettingsChange::default() {
            return Err(ApiError::no_settings().into());
        }
        let changed = api
            .member
            .membership()
            .change_cluster_settings(change)
            .await
            .map_err(ApiError::from_write)?;
        Ok(settings(api, &changed))
    }
}

fn settings(api: &Api, settings: &ClusterSettings) -> rpc::ClusterSettingsResponse {
    rpc::ClusterSettingsResponse {
        header: header(api),
        heartbeat_interval: settings.timeouts.heartbeat_ms,
        election_timeout: settings.timeouts.election_ms,
        voters: settings.voters_max,
        replace_after: settings.replace_after_s,
        max_learners: settings.learners_max,
    }
}

impl UnaryHandler for rpc::ClusterRolesRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ClusterRolesResponse> {
        let mut roles = api.member.membership().contacts().await?;
        let unreached = api.member.health().unreachable_members(&roles);
        let unreached = unreached.into_iter().map(|id| rpc::UnreachedMember { id: id.0 }).collect();
        if !api.member.membership().has_autopilot() {
            roles.clear();
        }

        let role = |role: member::MemberRole| rpc::MemberRole {
            id: role.id.0,
            since: role.since_s,
            why: role.why,
        };
        let roles = roles.into_iter().map(role).collect();
        Ok(rpc::ClusterRolesResponse { header: header(api), roles, unreached })
    }
}

impl UnaryHandler for rpc::ClusterPositionsRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ClusterPositionsResponse> {
        // For each member: `source` is the member that sends it entries, `behind` is the number of
        // committed entries that it lacks (-1 if unknown), and `age` is the age of that number in
        // seconds.
        let positions = api.member.membership().positions().await;
        let positions = positions.into_iter().map(|(item, age)| rpc::MemberPosition {
            id: item.id.0,
            source: item.source.0,
            behind: item.behind.and_then(|behind| behind.try_into().ok()).unwrap_or(-1),
            age: age.as_secs(),
        });
        Ok(rpc::ClusterPositionsResponse { header: header(api), positions: positions.collect() })
    }
}

/// Returns the response header for the RPCs in this file. It has no revision.
fn header(api: &Api) -> Option<rpc::ResponseHeader> {
    Some(api.header_at(Revision(0)))
}

fn members(infos: Vec<MemberInfo>) -> Vec<rpc::Member> {
    infos.into_iter().map(member).collect()
}

fn member(info: MemberInfo) -> rpc::Member {
    rpc::Member {
        id: info.id.0,
        name: info.name,
        peer_urls: info.peer_urls,
        client_urls: info.client_urls,
        is_learner: info.is_learner,
    }
}

/// Validates peer URLs, and returns them trimmed and sorted, as etcd stores them.
fn parse_peer_urls(requested: &[String]) -> ApiResult<Vec<String>> {
    let mut urls: Vec<String> = requested.iter().map(|url| url.trim().to_owned()).collect();
    urls.sort();
    if !urls.is_empty() && urls.iter().all(|url| is_peer_url(url)) {
        Ok(urls)
    } else {
        Err(ApiError::bad_member_urls())
    }
}

/// Accepts `http://host:port` without a path. etcd also accepts Unix sockets, but Solder's members
/// cannot use them.
fn is_peer_url(url: &str) -> bool {
    !url.ends_with('/') && member::is_peer_url(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn which_peer_urls_are_taken() {
        for good in ["http://127.0.0.1:2380", "https://[::1]:1", " http://board-1.local:1 "] {
            assert_eq!(parse_peer_urls(&[good.to_owned()]), Ok(vec![good.trim().to_owned()]));
        }
        let bad = [
            "nonsense",
            "",
            "http://h",
            "http://h:1/path",
            "http://h:1/",
            "ftp://h:1",
            "http://:1",
        ];
        for bad in bad.into_iter().chain(["unix://a:1", "http://h:65536"]) {
            let urls = ["http://h:1".to_owned(), bad.to_owned()];
            assert_eq!(parse_peer_urls(&urls), Err(ApiError::bad_member_urls()), "{bad}");
        }
        assert_eq!(parse_peer_urls(&[]), Err(ApiError::bad_member_urls()));
        let two = ["http://b:1".to_owned(), "http://a:1".to_owned()];
        assert_eq!(parse_peer_urls(&two), Ok(vec![two[1].clone(), two[0].clone()]));
    }
}
