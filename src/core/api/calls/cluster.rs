//! RPC handlers for cluster membership and cluster-wide settings.
//!
//! Listing, adding, removing, updating and promoting members make up etcd's cluster service. The
//! other calls are Solder's own. `needs` gives the permission that a call requires, and a handler
//! without it is for operators only.

use solder_base::input::Url;
use solder_base::types::{Bytes, Error, NodeId, Revision, hex};
use solder_client::rpc;
use solder_datadir::board::is_local_url;
use solder_engine::MemberInfo;
use solder_event_loop::ClusterSettingsChange;
use solder_member::ClusterSettings;

use super::{Api, ApiError, ApiResult, Caller, HandlerResult, Need, Needs, UnaryHandler, invite};
use crate::codec::Code;

impl UnaryHandler for rpc::MemberListRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberListResponse> {
        let infos = api.member.membership().list(self.linearizable).await?;
        let mut https_keys = api.member.auth().https_keys();

        let mut members = Vec::with_capacity(infos.len());
        for info in infos {
            let https_key = https_keys.remove(&info.id).unwrap_or_default();
            members.push(rpc::Member { https_key, ..to_rpc_member(info) });
        }
        Ok(rpc::MemberListResponse { header: header(api), members })
    }
}

impl UnaryHandler for rpc::ClusterIdentityRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ClusterIdentityResponse> {
        let identity = api.member.founder_hash().await?.unwrap_or(0);
        Ok(rpc::ClusterIdentityResponse::default().header(header(api)).identity(identity))
    }
}

impl UnaryHandler for rpc::MemberAddRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberAddResponse> {
        let peer_urls = parse_peer_urls(&self.peer_urls)?;

        check_members_are_reachable(api, &peer_urls).await?;

        let added = api.member.membership().add(peer_urls, self.is_learner).await;
        let (new_member, all_members) = added.map_err(ApiError::from_write)?;

        Ok(rpc::MemberAddResponse {
            header: header(api),
            member: Some(to_rpc_member(new_member)),
            members: to_rpc_members(all_members),
        })
    }
}

/// A single member may advertise 0.0.0.0. A new member on another machine could not connect to it,
/// and the cluster would lose its quorum.
async fn check_members_are_reachable(api: &Api, new_urls: &[String]) -> ApiResult {
    let is_unspecified = |url: &String| Url::parse(url).is_ok_and(|url| url.is_unspecified());
    let members = api.member.membership().list(false).await?;

    if let [only] = &members[..]
        && only.peer_urls.iter().all(is_unspecified)
        && !new_urls.iter().any(|url| is_local_url(url))
    {
        let message = format!(
            "the new member could not connect to {}. First run `member update {} --peer-urls URL` \
             with this member's address",
            only.peer_urls.join(","),
            only.id
        );
        return Err(ApiError::new(Code::FailedPrecondition, message));
    }
    Ok(())
}

/// The reason that is logged when `--stolen` revokes all invitations.
const STOLEN_REASON: &str = "a board's SD card was stolen";

/// Removes a member. If its SD card was stolen (`stolen`), this also revokes all invitations
/// and replaces the HTTPS CA. The response lists the open invitations (with `stolen`, the
/// revoked invitations), and in `accesses` the access tokens whose clients trust the old CA.
impl UnaryHandler for rpc::MemberRemoveRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberRemoveResponse> {
        let id = NodeId(self.id);
        let mut invitations = open_invitation_ids(api).await;
        let mut accesses = Vec::new();

        // This comes first, so that it holds on every board that has applied the removal.
        let mut has_ca = false;
        if self.stolen {
            has_ca = report_theft(api, id).await?;
            (invitations, accesses) = shut_out(api, has_ca).await?;
        }

        let remaining = remove_member(api, id, self.stolen).await?;

        // A running board can create more until its removal. A member that has removed itself can
        // no longer look for them.
        if self.stolen && id != api.member.id() {
            let (revoked, tokens) =
                shut_out(api, has_ca).await.map_err(|_| not_shut_out_error(id))?;
            invitations.extend(revoked);
            accesses = tokens;
            api.member.certificates().wait_for_https_ca().await;
        }

        Ok(rpc::MemberRemoveResponse {
            header: header(api),
            members: to_rpc_members(remaining),
            invitations,
            is_shut_out: self.stolen,
            accesses,
        })
    }
}

/// Distrusts the signing keys on the member's SD card. Returns false if the cluster has no CA.
async fn report_theft(api: &Api, id: NodeId) -> ApiResult<bool> {
    match api.member.membership().check_removable(id).await {
        Ok(()) => {}
        Err(Error::MemberNotFound) if api.member.membership().was_removed(id) => {}
        Err(error) => return Err(ApiError::from_write(error)),
    }

    api.retire_jwt_key().await?;
    api.member.certificates().report_theft(id).await.map_err(ApiError::from_write)
}

/// Revokes all invitations. Returns them, and the access tokens whose clients trust the old CA.
async fn shut_out(api: &Api, has_ca: bool) -> HandlerResult<(Vec<String>, Vec<String>)> {
    let invitations = invite::revoke_all(api, STOLEN_REASON).await?;
    let tokens = if has_ca { api.member.auth().list_tokens().await? } else { Vec::new() };
    Ok((invitations, tokens.into_iter().map(|token| token.name).collect()))
}

fn not_shut_out_error(id: NodeId) -> ApiError {
    let message = format!(
        "the member was removed, but its SD card may still give access. Check `solder status`, \
         then run `solder member remove {id} --stolen` again"
    );
    ApiError::new(Code::Unknown, message)
}

/// Returns the IDs of the open invitations, or an empty list if they cannot be read.
async fn open_invitation_ids(api: &Api) -> Vec<String> {
    let invitations = api.member.joining().invitations().await.unwrap_or_default();
    invitations.into_iter().map(|invitation| invitation.id).collect()
}

/// Removes a member, and returns the remaining members.
async fn remove_member(api: &Api, id: NodeId, is_stolen: bool) -> ApiResult<Vec<MemberInfo>> {
    let removal = async {
        // This comes first, because a member that has removed itself can no longer write.
        if let Some(rules) = api.guarded_keys.rules() {
            api.member.membership().check_removable(id).await?;
            rules.prepare_removal(api, id).await;
        }
        api.member.membership().remove(id).await
    };

    match removal.await {
        Ok(remaining) => Ok(remaining),
        // The operator may learn only after the removal that the SD card was stolen.
        Err(Error::MemberNotFound) if is_stolen && api.member.membership().was_removed(id) => {
            let linearizable = true;
            Ok(api.member.membership().list(linearizable).await?)
        }
        Err(error) => Err(ApiError::from_write(error)),
    }
}

impl UnaryHandler for rpc::MemberUpdateRequest {
    /// Validates the URLs first. etcd does not, and stops permanently after a URL that it cannot
    /// parse.
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberUpdateResponse> {
        let peer_urls = parse_peer_urls(&self.peer_urls)?;

        let updated = api.member.membership().update(NodeId(self.id), peer_urls).await;
        let members = updated.map_err(ApiError::from_write)?;

        Ok(rpc::MemberUpdateResponse { header: header(api), members: to_rpc_members(members) })
    }
}

impl UnaryHandler for rpc::MemberPromoteRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberPromoteResponse> {
        let promoted = api.member.membership().promote(NodeId(self.id)).await;
        api.counters.count_promotion(promoted.as_ref().err());

        let members = promoted.map_err(ApiError::from_write)?;
        Ok(rpc::MemberPromoteResponse { header: header(api), members: to_rpc_members(members) })
    }
}

/// Renews the key of this member.
impl UnaryHandler for rpc::MemberRenewKeyRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberRenewKeyResponse> {
        let key = api.member.certificates().renew_key().await?;
        Ok(renewal_response(api, key))
    }
}

/// Renews the key of the member that the request names.
impl UnaryHandler for rpc::MemberRenewKeyOfRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MemberRenewKeyResponse> {
        let key = api.member.certificates().renew_member_key(NodeId(self.id)).await?;
        Ok(renewal_response(api, key))
    }
}

fn renewal_response(api: &Api, key: Bytes) -> rpc::MemberRenewKeyResponse {
    rpc::MemberRenewKeyResponse { header: header(api), key: hex(key) }
}

impl UnaryHandler for rpc::ClusterSettingsRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ClusterSettingsResponse> {
        let settings = api.member.membership().cluster_settings().await?;
        Ok(settings_response(api, &settings))
    }
}

impl UnaryHandler for rpc::ClusterSetRequest {
    /// Changes only the settings that the request specifies.
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ClusterSettingsResponse> {
        let change = requested_change(&self);
        if change == ClusterSettingsChange::default() {
            return Err(ApiError::no_settings().into());
        }

        let changed = api.member.membership().change_cluster_settings(change).await;
        let settings = changed.map_err(ApiError::from_write)?;
        Ok(settings_response(api, &settings))
    }
}

/// Converts a request, in which 0 leaves a setting unchanged.
fn requested_change(request: &rpc::ClusterSetRequest) -> ClusterSettingsChange {
    let unless_zero = |number: u32| if number == 0 { None } else { Some(number) };
    let voters_max = match request.voters {
        0 => None,
        // A negative number sets the limit to 0: operators then choose the voters.
        voters => Some(u32::try_from(voters).unwrap_or(0)),
    };

    ClusterSettingsChange {
        heartbeat_ms: unless_zero(request.heartbeat_interval),
        election_ms: unless_zero(request.election_timeout),
        voters_max,
        replace_after_s: unless_zero(request.replace_after),
        learners_max: unless_zero(request.max_learners),
        size: unless_zero(request.size),
    }
}

fn settings_response(api: &Api, settings: &ClusterSettings) -> rpc::ClusterSettingsResponse {
    rpc::ClusterSettingsResponse {
        header: header(api),
        heartbeat_interval: settings.timeouts.heartbeat_ms,
        election_timeout: settings.timeouts.election_ms,
        voters: settings.voters_max,
        replace_after: settings.replace_after_s,
        max_learners: settings.learners_max,
    }
}

/// Lists the unreachable members. If autopilot chooses the voters, also reports since when and why
/// each member has its role.
impl UnaryHandler for rpc::ClusterRolesRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ClusterRolesResponse> {
        let contacts = api.member.membership().contacts().await?;

        let ids = api.member.health().unreachable_members(&contacts);
        let unreached = ids.into_iter().map(|id| rpc::UnreachedMember { id: id.0 }).collect();

        let mut roles = Vec::new();
        if api.member.membership().has_autopilot() {
            for role in contacts {
                roles.push(rpc::MemberRole { id: role.id.0, since: role.since_s, why: role.why });
            }
        }

        Ok(rpc::ClusterRolesResponse { header: header(api), roles, unreached })
    }
}

/// Reports the progress of replication. For each member, `source` is the member that sends it
/// entries, `behind` is the number of committed entries that it lacks (-1 if unknown), and `age` is
/// the age of that number in seconds.
impl UnaryHandler for rpc::ClusterPositionsRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ClusterPositionsResponse> {
        let mut positions = Vec::new();
        for (status, age) in api.member.membership().positions().await {
            let behind = status.behind.and_then(|entries| entries.try_into().ok());
            positions.push(rpc::MemberPosition {
                id: status.id.0,
                source: status.source.0,
                behind: behind.unwrap_or(-1),
                age: age.as_secs(),
            });
        }

        Ok(rpc::ClusterPositionsResponse { header: header(api), positions })
    }
}

/// Returns the response header for the RPCs in this file. It has no revision.
fn header(api: &Api) -> Option<rpc::ResponseHeader> {
    Some(api.header_at(Revision(0)))
}

fn to_rpc_members(infos: Vec<MemberInfo>) -> Vec<rpc::Member> {
    infos.into_iter().map(to_rpc_member).collect()
}

fn to_rpc_member(info: MemberInfo) -> rpc::Member {
    rpc::Member {
        id: info.id.0,
        name: info.name,
        peer_urls: info.peer_urls,
        client_urls: info.client_urls,
        is_learner: info.is_learner,
        https_key: String::new(),
    }
}

/// Validates peer URLs, and returns them trimmed and sorted, as etcd stores them.
fn parse_peer_urls(requested: &[String]) -> ApiResult<Vec<String>> {
    let mut urls: Vec<String> = requested.iter().map(|url| url.trim().to_owned()).collect();
    let all_valid = urls.iter().all(|url| is_peer_url(url));
    if urls.is_empty() || !all_valid {
        return Err(ApiError::bad_member_urls());
    }

    urls.sort();
    Ok(urls)
}

/// Accepts `http://host:port` without a path. etcd also accepts Unix sockets, but Solder's members
/// cannot use them.
fn is_peer_url(url: &str) -> bool {
    !url.ends_with('/') && solder_event_loop::is_peer_url(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_and_trims_valid_peer_urls() {
        for good in ["http://127.0.0.1:2380", "https://[::1]:1", " http://board-1.local:1 "] {
            assert_eq!(parse_peer_urls(&[good.to_owned()]), Ok(vec![good.trim().to_owned()]));
        }
    }

    #[test]
    fn rejects_invalid_or_missing_peer_urls() {
        let bad_urls = [
            "nonsense",
            "",
            "http://h",
            "http://h:1/path",
            "http://h:1/",
            "ftp://h:1",
            "http://:1",
            "unix://a:1",
            "http://h:65536",
        ];

        for bad in bad_urls {
            let urls = ["http://h:1".to_owned(), bad.to_owned()];
            assert_eq!(parse_peer_urls(&urls), Err(ApiError::bad_member_urls()), "{bad}");
        }
        assert_eq!(parse_peer_urls(&[]), Err(ApiError::bad_member_urls()));
    }

    #[test]
    fn sorts_peer_urls() {
        let urls = ["http://b:1".to_owned(), "http://a:1".to_owned()];

        assert_eq!(parse_peer_urls(&urls).unwrap(), ["http://a:1", "http://b:1"]);
    }
}
