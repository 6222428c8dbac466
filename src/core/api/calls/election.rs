//! RPC handlers for etcd's election service: campaign, proclaim, resign, leader and observe.
//! These are elections among clients, not Raft elections. The algorithm is in `recipes`.
//!
//! Each candidate has a key under the election's name, attached to its lease. The candidate with
//! the oldest key leads.

use std::collections::VecDeque;

use futures_lite::future;
use solder_base::types::{Bytes, Command, Error, KeyRange, LeaseId, PutRequest, Revision, limits};
use solder_client::rpc::{self, LeaderKey};
use solder_engine::WatchMessage;
use solder_event_loop::WatchStream;
use solder_http::Backpressure;
use solder_member::{into_events, recipes};
use solder_mvcc::store::RevRecord;
use solder_mvcc::watch::{WatchId, WatchRequest};

use super::queue::{self, QueueEntry};
use super::{
    Api, ApiError, ApiResult, Caller, HandlerResult, LeaseAccess, Need, Needs, RawUnaryHandler,
    Responder, StreamHandler, StreamingCall, UnaryHandler, convert, size, watch,
};

/// The only watch of an observer.
const CANDIDATES_WATCH: WatchId = WatchId(0);

impl RawUnaryHandler for rpc::CampaignRequest {
    fn needs(&self) -> Needs {
        queue::needs(&self.name, self.lease)
    }

    /// Responds when the client becomes the leader. As in etcd, the header has the revision at
    /// which the client entered the election, not the revision at which it won.
    async fn serve(
        self,
        api: &Api,
        caller: &Caller,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult {
        // Boxed, so that this future's memory is freed before the wait.
        let (name, entry) = Box::pin(campaign(api, caller, self)).await?;

        // Release the request's memory reservation: the value is stored, and the wait may be long.
        responder.hold_share(None);
        entry.wait(ApiError::candidate_deleted(), responder).await?;

        let position = &entry.position;
        let leader = LeaderKey {
            name,
            key: position.key.clone(),
            rev: position.created.0,
            lease: entry.lease.0,
        };
        let header = Some(api.header_at(position.revision));
        responder.write_message(&rpc::CampaignResponse { header, leader: Some(leader) });
        Ok(())
    }
}

/// Adds the client to the queue of candidates. If its lease is already in the queue, updates the
/// value instead. Returns the election's name and the client's entry in the queue.
async fn campaign<'a>(
    api: &'a Api,
    caller: &'a Caller,
    request: rpc::CampaignRequest,
) -> HandlerResult<(Bytes, QueueEntry<'a>)> {
    let rpc::CampaignRequest { name, lease, value } = request;
    check_size(api, &name, &value)?;
    let mut entry = api.enqueue(caller, &name, lease, value.clone()).await?;

    // `take` frees the old value, which may be large, before the long wait.
    let existing_value = entry.position.existing_value.take();
    let is_changed = existing_value.is_some_and(|existing| existing != value);
    if is_changed {
        proclaim(api, caller, &entry.position.key, entry.position.created, entry.lease, value)
            .await?;
    }
    Ok((name, entry))
}

/// Returns the permissions needed to use a leader key: read, for the comparison, and write.
fn leader_key_needs(leader: Option<&LeaderKey>) -> Needs {
    let key = leader.map(|leader| leader.key.clone()).unwrap_or_default();
    let range = KeyRange::single(key);
    Needs::of(Need::Read(range.clone())).and(Need::Write(range))
}

impl UnaryHandler for rpc::ProclaimRequest {
    fn needs(&self) -> Needs {
        let lease = self.leader.as_ref().map_or(0, |leader| leader.lease);
        leader_key_needs(self.leader.as_ref()).using_quota().with_lease(lease, LeaseAccess::Write)
    }

    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<rpc::ProclaimResponse> {
        let leader = self.leader.ok_or_else(ApiError::missing_leader)?;

        let created = Revision(leader.rev);
        let lease = LeaseId(leader.lease);
        let revision = proclaim(api, caller, &leader.key, created, lease, self.value).await?;
        Ok(rpc::ProclaimResponse { header: Some(api.header_at(revision)) })
    }
}

/// Changes a candidate's value and returns the revision. Fails unless `key` still has the create
/// revision `created`.
async fn proclaim(
    api: &Api,
    caller: &Caller,
    key: &Bytes,
    created: Revision,
    lease: LeaseId,
    value: Bytes,
) -> ApiResult<Revision> {
    let outcome = api.write_txn(caller, recipes::proclaim(key, created, lease, value)).await?;
    if outcome.succeeded { Ok(outcome.revision) } else { Err(ApiError::not_leader()) }
}

/// Applies the size limit of a put to a candidate's value, before the call may cost a lease.
fn check_size(api: &Api, key: &Bytes, value: &Bytes) -> Result<(), Error> {
    let put = PutRequest { key: key.clone(), value: value.clone(), ..PutRequest::default() };
    size::check(&Command::Put(put), api.options.request_bytes_max)
}

impl UnaryHandler for rpc::ResignRequest {
    fn needs(&self) -> Needs {
        leader_key_needs(self.leader.as_ref())
    }

    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<rpc::ResignResponse> {
        let leader = self.leader.ok_or_else(ApiError::missing_leader)?;

        let txn = recipes::resign(&leader.key, Revision(leader.rev));
        let revision = api.write_txn(caller, txn).await?.revision;
        Ok(rpc::ResignResponse { header: Some(api.header_at(revision)) })
    }
}

impl UnaryHandler for rpc::LeaderRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Read(recipes::queue_range(&self.name)))
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::LeaderResponse> {
        let is_local = false;
        let (leader, revision) = recipes::leader(&api.member, &self.name, is_local).await?;

        let leader = leader.ok_or_else(ApiError::no_leader)?;
        Ok(leader_response(api, leader, revision))
    }
}

fn leader_response(api: &Api, leader: RevRecord, revision: Revision) -> rpc::LeaderResponse {
    rpc::LeaderResponse {
        header: Some(api.header_at(revision)),
        kv: Some(convert::key_value(leader)),
    }
}

/// The reason why the loop of an `Observe` stream woke up.
enum Wakeup {
    Leader(LeaderUpdate),
    Failed(ApiError),
    Disconnected,
}

/// A new leader, or a new value of the current leader.
struct LeaderUpdate {
    record: RevRecord,
    /// The revision for the response header.
    revision: Revision,
}

/// The `Observe` call.
impl StreamHandler for rpc::LeaderRequest {
    fn needs(&self) -> Needs {
        UnaryHandler::needs(self)
    }

    /// Sends the leader and its value, then each new value and each new leader.
    async fn serve(api: &Api, caller: &Caller, call: &mut StreamingCall<'_, '_>) -> HandlerResult {
        let request = call
            .single_request()
            .await
            .map_err(|failure| failure.map(|error| api.explain(error)))?;
        let observer = Observer::new(api, caller, request).await;
        let mut observer = observer.map_err(|error| api.explain(error.for_lock_service()))?;

        let backpressure = call.backpressure();
        loop {
            let next_leader = async {
                match observer.next(&backpressure).await {
                    Ok(update) => Wakeup::Leader(update),
                    Err(error) => Wakeup::Failed(error.into()),
                }
            };
            let disconnected = async {
                // Further requests are ignored.
                while let Ok(true) = call.receive().await {}
                Wakeup::Disconnected
            };

            match future::or(disconnected, next_leader).await {
                Wakeup::Leader(LeaderUpdate { record, revision }) => {
                    call.respond(leader_response(api, record, revision)).await?;
                }
                Wakeup::Failed(error) => return Err(api.explain(error.for_lock_service()).into()),
                Wakeup::Disconnected => return Ok(call.finish().await?),
            }
        }
    }
}

/// Follows the leader of one election for an `Observe` stream.
struct Observer<'a> {
    api: &'a Api,
    name: Bytes,
    /// Watches the keys of all candidates.
    stream: WatchStream,
    state: LeaderState,
    /// The updates that are waiting to be sent.
    pending: VecDeque<LeaderUpdate>,
}

enum LeaderState {
    /// The leader has to be looked up. If `is_local` is set, a serializable read is enough, because
    /// the local store has already applied the deletion of the previous leader.
    Unknown { is_local: bool },
    /// The leader's key, if there is a leader, as of this revision.
    Known { leader: Option<Bytes>, at: Revision },
}

impl Observer<'_> {
    /// Authorizes the request, and starts watching the election.
    async fn new<'a>(
        api: &'a Api,
        caller: &Caller,
        request: rpc::LeaderRequest,
    ) -> ApiResult<Observer<'a>> {
        api.authorize_with(caller, || UnaryHandler::needs(&request)).await?;
        // The stream keeps the name in memory, and no candidate can have a longer key.
        if request.name.len() > limits::KEY_BYTES_MAX {
            return Err(Error::KeyTooLong { bytes: request.name.len() }.into());
        }
        api.member.wait_replayed().await;

        let mut observer = Observer {
            api,
            name: request.name,
            stream: api.member.watch_stream(),
            state: LeaderState::Unknown { is_local: false },
            pending: VecDeque::new(),
        };
        observer.watch()?;
        Ok(observer)
    }

    /// Starts the watch. Call it before looking up the leader, so that no later change is missed.
    fn watch(&mut self) -> Result<(), Error> {
        let request =
            WatchRequest { range: recipes::queue_range(&self.name), ..WatchRequest::default() };
        self.stream.create(CANDIDATES_WATCH, request)
    }

    /// Waits for the next leader, or the next value of the current leader. Cancel-safe.
    async fn next(&mut self, backpressure: &Backpressure) -> Result<LeaderUpdate, Error> {
        loop {
            if let Some(update) = self.pending.pop_front() {
                return Ok(update);
            }

            if let LeaderState::Unknown { is_local } = self.state {
                self.look_up_leader(is_local).await?;
                continue;
            }

            let message = watch::next_message(&mut self.stream, backpressure).await?;
            self.apply_message(message)?;
        }
    }

    /// Reads the current leader from the store, and queues an update if there is a leader.
    async fn look_up_leader(&mut self, is_local: bool) -> Result<(), Error> {
        let (leader, revision) = recipes::leader(&self.api.member, &self.name, is_local).await?;

        let key = leader.as_ref().map(|record| record.key.clone());
        self.state = LeaderState::Known { leader: key, at: revision };
        if let Some(record) = leader {
            self.pending.push_back(LeaderUpdate { record, revision });
        }
        Ok(())
    }

    fn apply_message(&mut self, message: WatchMessage) -> Result<(), Error> {
        let Some(events) = into_events(message.payload) else {
            // A compaction has ended the watch and changes may be missing, so start again.
            self.state = LeaderState::Unknown { is_local: false };
            return self.watch();
        };

        for event in events {
            self.apply_record(&event.record, message.revision);
        }
        Ok(())
    }

    /// Applies one change to a candidate's key. It ignores changes that the last lookup already
    /// included, and changes to candidates other than the leader. A deletion of the leader's key
    /// causes a new lookup, and a put is sent.
    fn apply_record(&mut self, record: &RevRecord, revision: Revision) {
        let LeaderState::Known { leader, at } = &mut self.state else { return };
        let has_other_leader = leader.as_ref().is_some_and(|leader| *leader != record.key);
        if record.rev.main <= *at || has_other_leader {
            return;
        }

        if record.tombstone {
            self.state = LeaderState::Unknown { is_local: true };
            return;
        }

        // If there was no candidate, the first new key becomes the leader.
        *leader = Some(record.key.clone());
        self.pending.push_back(LeaderUpdate { record: record.clone(), revision });
    }
}
