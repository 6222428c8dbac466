//! The public form of `Follower`: one change at a time.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_lite::Stream;
use solder_client_base::types::{AuthError, KeyRange};

use super::error::Result;
use super::events::{EventSource, Events};
use super::{Client, ClientError, Entry, Error, ErrorKind, FollowStep, Follower, Health};
use crate::rpc::{EventType, WatchCreateRequest};

/// What [`Follow::next`] reports.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// The key has this value.
    Put(Entry),
    /// The key was deleted.
    Delete(Entry),
    /// All current values have been reported, so any other key does not exist. This comes after
    /// the first values, and whenever all keys had to be read again.
    Synced,
}

/// The current values of some keys, and then their changes. [`Kv::follow`](super::Kv::follow) and
/// [`Kv::follow_prefix`](super::Kv::follow_prefix) create it.
///
/// It resumes after a restart or a failover without losing or repeating a change. If the cluster
/// has discarded the changes in the meantime, it reports each key that differs or was deleted.
/// After a restore from a backup, it reports all keys again. So a program that applies every
/// [`Change`] always ends up with the cluster's values.
///
/// It is also a [`Stream`], which ends after an error. All followers of a client share one
/// connection.
#[must_use = "nothing is read until `next` is called"]
pub struct Follow(Events<Change>);

impl fmt::Debug for Follow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Follow")
    }
}

impl Follow {
    pub(super) fn new(client: &Client, range: KeyRange, health: Health) -> Follow {
        let request = WatchCreateRequest {
            key: range.key,
            range_end: range.range_end,
            // Otherwise a watch of quiet keys would resume at a revision that is long compacted.
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let follower = Follower::new(client, request).reporting_to(&health);
        Follow(Events::new(Changes { follower, ready: VecDeque::new(), failure: None }, health))
    }

    /// Waits for the next change, however long the cluster is unavailable. Cancel-safe, so it can
    /// be used in `select!`.
    ///
    /// Fails only if retrying cannot help, for example because the token was revoked. Every later
    /// call then returns the same error.
    pub async fn next(&mut self) -> Result<Change, Error> {
        self.0.next().await
    }

    /// Tells whether `next` waits for a change, or for the end of an outage.
    pub fn health(&self) -> Health {
        self.0.health.clone()
    }
}

impl Stream for Follow {
    type Item = Result<Change, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next(context)
    }
}

struct Changes {
    follower: Follower,
    /// The changes of the last step that were not returned yet.
    ready: VecDeque<Change>,
    failure: Option<ClientError>,
}

impl EventSource<Change> for Changes {
    async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return Ok(change);
            }
            if let Some(error) = &self.failure {
                return Err(error.clone().into());
            }

            let step = self.follower.next().await;
            self.failure = step.and_then(|step| self.queue(step)).err();
        }
    }
}

impl Changes {
    fn queue(&mut self, step: FollowStep) -> Result<()> {
        match step {
            FollowStep::Watched(response)
                if response.canceled && response.compact_revision == 0 =>
            {
                return Err(canceled(response.cancel_reason));
            }
            FollowStep::Read(response) | FollowStep::Watched(response) => {
                for event in response.events {
                    let entry = Entry(event.kv.unwrap_or_default());
                    self.ready.push_back(match event.kind {
                        EventType::Delete => Change::Delete(entry),
                        _ => Change::Put(entry),
                    });
                }
            }
            FollowStep::Synced => self.ready.push_back(Change::Synced),
            FollowStep::HistoryChanged(error) => log::info!("{error}"),
        }
        Ok(())
    }
}

/// The error for a watch that the server has canceled. A cancellation has no code of its own.
pub(super) fn canceled(reason: String) -> ClientError {
    let code = match ErrorKind::of_message(&reason) {
        ErrorKind::Auth(AuthError::Denied) => ClientError::PERMISSION_DENIED,
        _ => ClientError::UNKNOWN,
    };
    ClientError::Refused { code, message: format!("the server canceled the watch: {reason}") }
}
