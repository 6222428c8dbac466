//! Diagnoses a call that got no response by asking every endpoint for its status. A member reports
//! its status immediately, even without a leader.
//!
//! A *condition* is a health problem that a member reports, such as a missing leader or an offline
//! board. This file also has `members`, which lists the members even without a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_client_base::signal::first_finished;

use crate::client::{Client, ClientError, Options};
use crate::rpc::conditions::BOARD_OFFLINE;
use crate::rpc::{Condition, MemberListRequest, MemberListResponse};

/// The timeout for each endpoint. It can be short, because a status request never blocks. All are
/// queried in parallel.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

const UNRESPONSIVE: &str = "the server accepts connections but does not respond. Check whether \
                            its process is stopped or its disk is stuck";

#[doc(hidden)]
impl Client {
    /// Returns the linearizable member list. Without a leader, immediately falls back to one
    /// member's local list.
    ///
    /// The flag is true for the local list, which may be stale.
    pub async fn members(&self) -> Result<(MemberListResponse, bool), ClientError> {
        // This client fails if there is no leader, instead of waiting for an election.
        let linearizable = MemberListRequest { linearizable: true };
        let error = match self.failing_without_leader().member_list(&linearizable).await {
            Ok(list) => return Ok((list, false)),
            Err(error) => error,
        };
        if matches!(error, ClientError::Unreachable(_)) || !error.is_transient() {
            return Err(error);
        }

        // A running member responds to this immediately.
        match self.with_short_timeout().known_members().await {
            Ok(list) => Ok((list, true)),
            // The first error is more informative.
            Err(_) => Err(error),
        }
    }

    /// Asks all endpoints, and returns one line that says why the cluster cannot respond. Returns
    /// `None` if no problem is known.
    pub async fn why(&self) -> Option<String> {
        explain(&self.reports().await)
    }

    /// Describes the voters that are offline, if an endpoint knows of any.
    pub async fn missing_voters(&self) -> Option<String> {
        for report in self.reports().await {
            let Ok(conditions) = report.conditions else { continue };
            if let Some(offline) = conditions.iter().find(|condition| condition.is(BOARD_OFFLINE)) {
                return Some(offline.to_string());
            }
        }
        None
    }

    /// Asks all endpoints for their conditions, in parallel.
    async fn reports(&self) -> Vec<Report> {
        let mut queries = Vec::new();
        for (index, endpoint) in self.current_options().endpoints.into_iter().enumerate() {
            let client = self.with_short_timeout().for_endpoint(&endpoint);
            queries.push(Box::pin(async move {
                let conditions = client.conditions().await;
                (index, Report { endpoint: endpoint.to_string(), conditions })
            }));
        }

        // The future of `join_all` is not `Send`.
        let mut reports = BTreeMap::new();
        while !queries.is_empty() {
            let (index, report) = first_finished(&mut queries).await;
            reports.insert(index, report);
        }
        reports.into_values().collect()
    }

    /// Returns a client with a short timeout, for calls that a member serves locally.
    pub(crate) fn with_short_timeout(&self) -> Client {
        let command_timeout = STATUS_TIMEOUT.min(self.options().command_timeout);
        Client::new(Options { command_timeout, ..self.current_options() })
    }
}

/// The result of asking one endpoint for its conditions.
struct Report {
    endpoint: String,
    conditions: Result<Vec<Condition>, ClientError>,
}

impl Report {
    /// Describes why the endpoint cannot serve requests, if a reason is known.
    fn problem(&self) -> Option<String> {
        match &self.conditions {
            Ok(conditions) => blocking_condition(conditions).map(Condition::to_string),
            Err(ClientError::Unreachable(attempts)) => {
                let reason = attempts.first().map(|(_endpoint, reason)| reason.clone());
                Some(reason.unwrap_or_default())
            }
            Err(ClientError::DeadlineExceeded) => Some(UNRESPONSIVE.to_owned()),
            // The server responds, but rejects the call.
            Err(ClientError::Refused { .. }) => None,
            Err(error) => Some(error.to_string()),
        }
    }

    fn is_healthy(&self) -> bool {
        self.conditions.is_ok() && self.problem().is_none()
    }

    fn is_reachable(&self) -> bool {
        !matches!(self.conditions, Err(ClientError::Unreachable(_)))
    }
}

/// Summarizes the problems of all endpoints in one line, and suggests a healthy endpoint if there
/// is one.
fn explain(reports: &[Report]) -> Option<String> {
    // If the only endpoint has described its problem itself, its name adds nothing.
    if let [report] = reports
        && report.conditions.is_ok()
    {
        return report.problem();
    }

    let mut parts = Vec::new();
    for report in reports {
        if let Some(problem) = report.problem() {
            parts.push(format!("{}: {problem}", report.endpoint));
        }
    }
    if parts.is_empty() {
        return None;
    }

    // The client skips unreachable endpoints anyway, so choosing another endpoint helps only if a
    // reachable endpoint has a problem.
    let is_avoidable =
        reports.iter().any(|report| report.is_reachable() && report.problem().is_some());
    if is_avoidable && let Some(healthy) = reports.iter().find(|report| report.is_healthy()) {
        let endpoint = &healthy.endpoint;
        parts.push(format!("{endpoint} has a leader. Use --endpoints {endpoint}"));
    }

    Some(parts.join("; "))
}

/// Finds the condition that keeps a member from serving requests. Blocked writes take precedence
/// over stale data.
fn blocking_condition(conditions: &[Condition]) -> Option<&Condition> {
    let blocking = conditions.iter().find(|condition| condition.blocks_writes());
    blocking.or_else(|| conditions.iter().find(|condition| condition.makes_stale()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::conditions::{CARD_WEAR, FORMING, NO_QUORUM};

    fn harmless() -> Condition {
        CARD_WEAR.with("the SD card wears out", "")
    }

    fn no_leader() -> Condition {
        NO_QUORUM.with("no leader: 1 of 3 voters reachable", "")
    }

    fn responding(endpoint: &str, conditions: &[Condition]) -> Report {
        Report { endpoint: endpoint.into(), conditions: Ok(conditions.to_vec()) }
    }

    fn unreachable(endpoint: &str) -> Report {
        let error = ClientError::Unreachable(vec![(endpoint.into(), "connection refused".into())]);
        Report { endpoint: endpoint.into(), conditions: Err(error) }
    }

    #[test]
    fn ignores_conditions_that_do_not_block_requests() {
        let reports = [responding("a:1", &[harmless()]), responding("b:1", &[])];

        assert_eq!(explain(&reports), None);
    }

    #[test]
    fn omits_the_name_of_the_only_endpoint() {
        let leaderless = responding("a:1", &[harmless(), no_leader()]);
        assert_eq!(explain(&[leaderless]), Some(no_leader().details));

        let waiting = responding("a:1", &[FORMING.with("waiting for 1 more", "")]);
        assert_eq!(explain(&[waiting]).as_deref(), Some("waiting for 1 more"));
    }

    #[test]
    fn suggests_a_healthy_endpoint() {
        let reports = [
            responding("a:1", &[harmless(), no_leader()]),
            unreachable("b:1"),
            responding("c:1", &[]),
        ];

        let expected = "a:1: no leader: 1 of 3 voters reachable; b:1: connection refused; \
                        c:1 has a leader. Use --endpoints c:1";
        assert_eq!(explain(&reports).as_deref(), Some(expected));
    }

    #[test]
    fn suggests_no_alternative_to_an_unreachable_endpoint() {
        let reports = [responding("a:1", &[]), unreachable("b:1")];

        assert_eq!(explain(&reports).as_deref(), Some("b:1: connection refused"));
    }

    #[test]
    fn reports_a_server_that_does_not_respond() {
        let report =
            Report { endpoint: "a:1".into(), conditions: Err(ClientError::DeadlineExceeded) };

        let explanation = explain(&[report]).expect("a timeout is a problem");

        let expected = "a:1: the server accepts connections but does not respond";
        assert!(explanation.starts_with(expected), "{explanation}");
    }
}
