//! Finds out why a call got no answer: each endpoint reports its status at once, with or without a leader.

use std::time::Duration;

use super::{Client, ClientError, Endpoint, Options};
use crate::{
    rpc::{MemberListRequest, MemberListResponse, StatusResponse},
    signal::join_all,
    types::notes::MISSING_VOTERS,
};

/// The timeout for each endpoint; all are asked at the same time. A status waits for nothing.
const ANSWER_MAX: Duration = Duration::from_secs(2);

impl Client {
    /// The members on which the cluster has agreed. Without a leader, those that the asked member knows, at once.
    ///
    /// True: the latter, which may be outdated.
    pub async fn members(&self) -> Result<(MemberListResponse, bool), ClientError> {
        match self.impatient().member_list(&MemberListRequest { linearizable: true }).await {
            Ok(list) => Ok((list, false)),
            Err(error @ ClientError::Unreachable(_)) => Err(error),
            Err(error) if error.is_transient() => {
                // A running member answers this at once.
                let list = self.quick().member_list(&MemberListRequest { linearizable: false }).await;
                // The first error is more informative.
                list.map(|list| (list, true)).map_err(|_| error)
            }
            Err(error) => Err(error),
        }
    }

    /// Asks all endpoints for their status. Returns one line that says why the cluster cannot answer, and which endpoints do
    /// not answer themselves; `None`: no problem is known.
    pub async fn why(&self) -> Option<String> {
        explain(&self.all_statuses().await)
    }

    /// The voters that are missing, as the first endpoint says that misses some.
    pub async fn missing_voters(&self) -> Option<String> {
        let answers = self.all_statuses().await.into_iter();
        let mut notes = answers.filter_map(|(_, answer)| answer.ok()).flat_map(|status| status.notes);
        notes.find(|note| note.starts_with(MISSING_VOTERS))
    }

    async fn all_statuses(&self) -> Vec<(String, Result<StatusResponse, ClientError>)> {
        let quick = self.quick();
        let ask = async |endpoint: &Endpoint| (endpoint.to_string(), quick.of(endpoint).status().await);
        join_all(self.options().endpoints.iter().map(ask)).await
    }

    /// A client for calls that a member answers by itself.
    fn quick(&self) -> Client {
        let command_timeout = ANSWER_MAX.min(self.options().command_timeout);
        Client::new(Options { command_timeout, ..self.options().clone() })
    }
}

fn explain(answers: &[(String, Result<StatusResponse, ClientError>)]) -> Option<String> {
    let trouble = |(endpoint, answer): &(String, Result<StatusResponse, ClientError>)| {
        let trouble = match answer {
            Ok(status) => reason(status)?,
            Err(ClientError::Unreachable(tried)) => {
                tried.first().map(|(_, reason)| reason.clone()).unwrap_or_default()
            }
            Err(ClientError::DeadlineExceeded) => {
                "it accepts connections but does not answer: check whether its process is stopped or its disk is stuck"
                    .to_owned()
            }
            // It answers, but does not support this call: another build, or another server.
            Err(ClientError::Refused { .. }) => return None,
            Err(error) => error.to_string(),
        };
        Some((endpoint.clone(), trouble))
    };
    let troubles: Vec<(String, String)> = answers.iter().filter_map(trouble).collect();
    match (&troubles[..], answers) {
        ([], _) => None,
        ([(_, trouble)], [(_, Ok(_))]) => Some(trouble.clone()),
        (_, _) => {
            let mut lines: Vec<String> =
                troubles.iter().map(|(at, trouble)| format!("{at}: {trouble}")).collect();
            let well = answers
                .iter()
                .find(|(_, answer)| answer.as_ref().is_ok_and(|status| reason(status).is_none()));
            lines.extend(well.map(|(at, _)| format!("{at} knows a leader: ask it with --endpoints {at}")));
            Some(lines.join("; "))
        }
    }
}

/// Why this member cannot have anything decided.
fn reason(status: &StatusResponse) -> Option<String> {
    match status.undecided() {
        Some(note) => Some(note.to_owned()),
        // A member of an older build, or of etcd.
        None if status.leader == 0 => {
            Some("no leader: a majority of the voters must run and reach each other".to_owned())
        }
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(leader: u64, notes: &[&str]) -> Result<StatusResponse, ClientError> {
        let notes = notes.iter().map(|note| note.to_string()).collect();
        Ok(StatusResponse { leader, notes, ..StatusResponse::default() })
    }

    fn why(answers: Vec<Result<StatusResponse, ClientError>>) -> Option<String> {
        let names = ["a:1", "b:1", "c:1"].map(str::to_owned);
        explain(&names.into_iter().zip(answers).collect::<Vec<_>>())
    }

    #[test]
    fn reasons_of_endpoints() {
        let refused = || Err(ClientError::Unreachable(vec![("b:1".into(), "connection refused".into())]));
        assert_eq!(why(vec![status(7, &["round trips of 900 ms"]), status(7, &[])]), None);
        let lonely = || status(0, &["round trips of 900 ms", "no leader: 1 of 3 voters reachable"]);
        assert_eq!(why(vec![lonely()]).as_deref(), Some("no leader: 1 of 3 voters reachable"));
        assert_eq!(why(vec![status(7, &["waiting for 1 more"])]).as_deref(), Some("waiting for 1 more"));
        let older = why(vec![status(0, &[])]).expect("it has no leader");
        assert!(older.starts_with("no leader: a majority"), "{older}");
        assert_eq!(
            why(vec![lonely(), refused(), status(7, &[])]).as_deref(),
            Some(
                "a:1: no leader: 1 of 3 voters reachable; b:1: connection refused; c:1 knows a leader: ask it with --endpoints c:1"
            )
        );
        let hangs = why(vec![Err(ClientError::DeadlineExceeded)]).expect("it does not answer");
        assert!(hangs.starts_with("a:1: it accepts connections but does not answer"), "{hangs}");
    }
}
