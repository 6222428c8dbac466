//! Observes the leader of an election.
//!
//! These are the elections that applications hold through the API, not Raft's. The leader is the
//! candidate with the oldest key under the election's name. As in `turn`, only keys with a lease
//! are candidates, so this cannot use etcd's call for observing.

use std::collections::{BTreeMap, VecDeque};

use solder_client_base::types::{Bytes, KeyRange};

use super::follow::canceled;
use super::{Client, ClientError, FollowStep, Follower};
use crate::rpc::{
    KeyValue, LeaderResponse, RangeRequest, ResponseHeader, WatchCreateRequest, WatchResponse,
};

/// The successive leaders of an election.
pub struct Leaders<'a> {
    client: &'a Client,
    range: KeyRange,
    /// `None` until an endpoint has responded. Until then, errors are returned instead of retried.
    follower: Option<Follower>,
    candidates: BTreeMap<Bytes, KeyValue>,
    /// The header of the last message.
    header: Option<ResponseHeader>,
    last_leader: Option<KeyValue>,
    ready: VecDeque<LeaderResponse>,
}

impl<'a> Leaders<'a> {
    /// Observes the leaders of an election, starting with the current leader.
    pub fn new(client: &'a Client, name: &[u8]) -> Self {
        Leaders {
            client,
            range: KeyRange::prefix(&[name, b"/"].concat()),
            follower: None,
            candidates: BTreeMap::new(),
            header: None,
            last_leader: None,
            ready: VecDeque::new(),
        }
    }

    /// Returns the current leader and its value. Later calls wait for a new value or a new leader.
    pub async fn next(&mut self) -> Result<LeaderResponse, ClientError> {
        loop {
            if let Some(response) = self.ready.pop_front() {
                return Ok(response);
            }
            let Some(follower) = &mut self.follower else {
                self.follower = Some(self.start().await?);
                continue;
            };

            match follower.next().await? {
                FollowStep::Watched(response)
                    if response.canceled && response.compact_revision == 0 =>
                {
                    return Err(canceled(response.cancel_reason));
                }
                FollowStep::Watched(response) => self.apply(response, true),
                FollowStep::Read(response) => self.apply(response, false),
                FollowStep::Synced => self.queue_leader(),
                FollowStep::HistoryChanged(_) => {}
            }
        }
    }

    async fn start(&self) -> Result<Follower, ClientError> {
        let KeyRange { key, range_end } = self.range.clone();
        let watch = WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() };

        let KeyRange { key, range_end } = self.range.clone();
        let count = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        self.client.range(&count).await?;
        Ok(Follower::new(self.client, watch))
    }

    /// While the keys are being read, the candidates are incomplete, so the oldest need not lead.
    fn apply(&mut self, response: WatchResponse, is_synced: bool) {
        self.header = response.header;

        let mut changes = response.events.into_iter().filter_map(|event| event.kv).peekable();
        while let Some(kv) = changes.next() {
            let ends_revision =
                changes.peek().is_none_or(|next| next.mod_revision != kv.mod_revision);
            // The event of a deletion has no lease either.
            match kv.lease {
                0 => self.candidates.remove(&kv.key),
                _ => self.candidates.insert(kv.key.clone(), kv),
            };

            if is_synced && ends_revision {
                self.queue_leader();
            }
        }
    }

    fn queue_leader(&mut self) {
        let leader = self.candidates.values().min_by_key(|kv| kv.create_revision);
        if leader.is_some() && leader != self.last_leader.as_ref() {
            self.last_leader = leader.cloned();
            self.ready
                .push_back(LeaderResponse { header: self.header.clone(), kv: leader.cloned() });
        }
    }
}
