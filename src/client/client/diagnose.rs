//! Diagnoses a call that got no response by asking every endpoint for its status. A member reports
//! its status immediately, even without a leader.
//!
//! A *condition* is a health problem that a member reports, such as a missing leader or an offline
//! board. This file also has `members`, which lists the members even without a leader.

use std::time::Duration;

use solder_base::signal::join_all;

use super::{Client, ClientError, Endpoint, Options};
use crate::rpc::conditions::BOARD_OFFLINE;
use crate::rpc::{Condition, ConditionsRequest, MemberListRequest, MemberListResponse};

/// An endpoint, and its response.
type Report = (String, Result<Vec<Condition>, ClientError>);

/// The timeout for each endpoint. It can be short, because a status request never blocks. All are
/// queried in parallel.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Returns the linearizable member list. Without a leader, immediately falls back to one
    /// member's local list.
    ///
    /// The flag is true for the local list, which may be stale.
    pub async fn members(&self) -> Result<(MemberListResponse, bool), ClientError> {
        match self.impatient().member_list(&MemberListRequest { linearizable: true }).await {
            Ok(list) => Ok((list, false)),
            Err(error @ ClientError::Unreachable(_)) => Err(error),
            Err(error) if error.is_transient() => {
                // A running member responds to this immediately.
                let list = self
                    .with_short_timeout()
                    .member_list(&MemberListRequest { linearizable: false })
                    .await;
                // The first error is more informative.
                list.map(|list| (list, true)).map_err(|_| error)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the conditions that the first reachable member knows of. For etcd and for early
    /// 0.2.0 or earlier, derives them from the status.
    pub async fn conditions(&self) -> Result<Vec<Condition>, ClientError> {
        match self.call(&ConditionsRequest {}).await {
            Err(ClientError::Refused { .. }) => self.conditions_from_status().await,
            response => Ok(response?.conditions),
        }
    }

    /// Asks all endpoints, and returns one line that says why the cluster cannot respond. `None`:
    /// no problem is known.
    pub async fn why(&self) -> Option<String> {
        explain(&self.reports().await)
    }

    /// Describes the voters that are offline, if an endpoint knows of any.
    pub async fn missing_voters(&self) -> Option<String> {
        let mut conditions =
            self.reports().await.into_iter().flat_map(|(_, report)| report.unwrap_or_default());
        conditions
            .find(|condition| condition.is(BOARD_OFFLINE))
            .map(|condition| condition.to_string())
    }

    async fn reports(&self) -> Vec<Report> {
        let quick = self.with_short_timeout();
        let ask = async |endpoint: &Endpoint| {
            (endpoint.to_string(), quick.of(endpoint).conditions().await)
        };
        join_all(self.options().endpoints.iter().map(ask)).await
    }

    /// Returns a client with a short timeout, for calls that a member serves locally.
    fn with_short_timeout(&self) -> Client {
        let command_timeout = STATUS_TIMEOUT.min(self.options().command_timeout);
        Client::new(Options { command_timeout, ..self.options().clone() })
    }
}

/// Summarizes the problems of all endpoints in one line, and suggests a healthy endpoint if there
/// is one.
fn explain(reports: &[Report]) -> Option<String> {
    let problem = |(endpoint, report): &Report| {
        let problem = match report {
            Ok(status) => blocking_reason(status)?,
            Err(ClientError::Unreachable(tried)) => {
                tried.first().map(|(_, reason)| reason.clone()).unwrap_or_default()
            }
            Err(ClientError::DeadlineExceeded) => {
                "the server accepts connections but does not respond. Check whether its process is stopped \
                 or its disk is stuck"
                    .to_owned()
            }
            // The server responds, but does not support this call. It is another version, or not
            // Solder.
            Err(ClientError::Refused { .. }) => return None,
            Err(error) => error.to_string(),
        };
        Some((endpoint.clone(), problem))
    };
    let problems: Vec<(String, String)> = reports.iter().filter_map(problem).collect();
    match (&problems[..], reports) {
        ([], _) => None,
        // There is only one endpoint, and it has described its problem itself, so its name adds
        // nothing.
        ([(_, problem)], [(_, Ok(_))]) => Some(problem.clone()),
        (_, _) => {
            let mut lines: Vec<String> =
                problems.iter().map(|(name, problem)| format!("{name}: {problem}")).collect();
            let is_healthy = |status: &Vec<Condition>| blocking_reason(status).is_none();
            let healthy = reports.iter().find(|(_, report)| report.as_ref().is_ok_and(is_healthy));
            // The client skips unreachable endpoints anyway, so choosing another endpoint would
            // change nothing.
            let is_skipped = |report: &Report| matches!(report.1, Err(ClientError::Unreachable(_)));
            let is_avoidable =
                reports.iter().any(|report| !is_skipped(report) && problem(report).is_some());
            if let Some((name, _)) = healthy.filter(|_| is_avoidable) {
                lines.push(format!("{name} has a leader. Use --endpoints {name}"));
            }
            Some(lines.join("; "))
        }
    }
}

/// Why this member cannot serve requests.
fn blocking_reason(conditions: &[Condition]) -> Option<String> {
    let blocking = conditions.iter().find(|condition| condition.blocks_writes());
    blocking
        .or_else(|| conditions.iter().find(|condition| condition.makes_stale()))
        .map(Condition::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(notes: &[&str]) -> Result<Vec<Condition>, ClientError> {
        Ok(notes.iter().map(|note| Condition::from_note(note)).collect())
    }

    fn why(reports: Vec<Result<Vec<Condition>, ClientError>>) -> Option<String> {
        let names = ["a:1", "b:1", "c:1"].map(str::to_owned);
        explain(&names.into_iter().zip(reports).collect::<Vec<_>>())
    }

    #[test]
    fn reasons_of_endpoints() {
        let refused =
            || Err(ClientError::Unreachable(vec![("b:1".into(), "connection refused".into())]));
        assert_eq!(why(vec![status(&["round trips of 900 ms"]), status(&[])]), None);
        let lonely = || status(&["round trips of 900 ms", "no leader: 1 of 3 voters reachable"]);
        assert_eq!(why(vec![lonely()]).as_deref(), Some("no leader: 1 of 3 voters reachable"));
        assert_eq!(
            why(vec![status(&["waiting for 1 more"])]).as_deref(),
            Some("waiting for 1 more")
        );
        assert_eq!(
            why(vec![lonely(), refused(), status(&[])]).as_deref(),
            Some(
                "a:1: no leader: 1 of 3 voters reachable; b:1: connection refused; c:1 has a leader. Use --endpoints c:1"
            )
        );
        assert_eq!(why(vec![status(&[]), refused()]).as_deref(), Some("b:1: connection refused"));
        let hangs = why(vec![Err(ClientError::DeadlineExceeded)]).expect("it does not answer");
        assert!(
            hangs.starts_with("a:1: the server accepts connections but does not respond"),
            "{hangs}"
        );
    }
}
