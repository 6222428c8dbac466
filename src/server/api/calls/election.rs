//! RPC handlers for etcd's election service: campaign, proclaim, resign, leader and observe.
//! These are elections among clients, not Raft elections. The algorithm is in `recipes`.

use std::collections::VecDeque;

use futures_lite::future;
use solder_base::{
    signal::finished,
    types::{Bytes, Command, Error, KeyRange, LeaseId, PutRequest, Revision},
};
use solder_client::rpc::{self, LeaderKey};
use solder_core::store::RevRecord;
use solder_node::{
    member::{WatchId, WatchMessage, WatchNews, WatchRequest, WatchStream},
    recipes,
};

use super::{
    Answer, Api, Caller, HandlerResult, Lines, Need, Needs, Refusal, Serve, ServeInto, ServeStream, convert,
    size,
    turn::{self, Turn},
    watch,
};
use crate::http::Room;

/// The only watch of an observer.
const CANDIDATES: WatchId = WatchId(0);

impl ServeInto for rpc::CampaignRequest {
    fn needs(&self) -> Needs {
        turn::needs(&self.name, self.lease)
    }

    /// Responds when the client becomes the leader. As in etcd, the header has the revision at which the client entered
    /// the election, not the revision at which it won.
    async fn serve(self, api: &Api, _: &Caller, answer: &mut Answer<'_, '_>) -> HandlerResult {
        let (name, turn) = Box::pin(stand(api, self)).await?;
        // Release the request's memory share: the value is stored, and the wait may be long.
        answer.keep(None);
        turn.wait(Refusal::candidate_gone(), answer).await?;
        let place = &turn.place;
        let leader = LeaderKey { name, key: place.key.clone(), rev: place.created.0, lease: turn.lease.0 };
        let header = Some(api.header_at(place.revision));
        answer.message(&rpc::CampaignResponse { header, leader: Some(leader) });
        Ok(())
    }
}

/// Adds the client to the queue of candidates. If its lease is already in the queue, updates the value instead.
async fn stand(api: &Api, request: rpc::CampaignRequest) -> HandlerResult<(Bytes, Turn<'_>)> {
    let rpc::CampaignRequest { name, lease, value } = request;
    check_size(api, &name, &value)?;
    let mut turn = api.queue(&name, lease, value.clone()).await?;
    // `take` frees the old value, which may be large, before the long wait.
    if turn.place.found.take().is_some_and(|found| found != value) {
        change(api, &turn.place.key, turn.place.created, turn.lease, value).await?;
    }
    Ok((name, turn))
}

/// Returns the permissions needed to use a leader key: read, for the comparison, and write.
fn needs_of_leader(leader: Option<&LeaderKey>) -> Needs {
    let key = KeyRange::single(leader.map(|leader| leader.key.clone()).unwrap_or_default());
    Needs::of(Need::Read(key.clone())).and(Need::Write(key))
}

impl Serve for rpc::ProclaimRequest {
    fn needs(&self) -> Needs {
        let lease = self.leader.as_ref().map_or(0, |leader| leader.lease);
        needs_of_leader(self.leader.as_ref()).taking_room().with_lease(lease, true)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ProclaimResponse> {
        let leader = self.leader.ok_or(Refusal::LEADER_FIELD)?;
        check_size(api, &leader.key, &self.value)?;
        let (created, lease) = (Revision(leader.rev), LeaseId(leader.lease));
        let revision = change(api, &leader.key, created, lease, self.value).await?;
        Ok(rpc::ProclaimResponse { header: Some(api.header_at(revision)) })
    }
}

async fn change(
    api: &Api,
    key: &Bytes,
    created: Revision,
    lease: LeaseId,
    value: Bytes,
) -> Result<Revision, Refusal> {
    let changed = recipes::proclaim(&api.member, key, created, lease, value).await;
    changed.map_err(Refusal::of_write)?.ok_or(Refusal::NOT_ELECTED)
}

fn check_size(api: &Api, key: &Bytes, value: &Bytes) -> Result<(), Error> {
    let put = PutRequest { key: key.clone(), value: value.clone(), ..PutRequest::default() };
    size::check(&Command::Put(put), api.options.request_bytes_max)
}

impl Serve for rpc::ResignRequest {
    fn needs(&self) -> Needs {
        needs_of_leader(self.leader.as_ref())
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ResignResponse> {
        let leader = self.leader.ok_or(Refusal::LEADER_FIELD)?;
        let resigned = recipes::resign(&api.member, &leader.key, Revision(leader.rev)).await;
        Ok(rpc::ResignResponse { header: Some(api.header_at(resigned.map_err(Refusal::of_write)?)) })
    }
}

impl Serve for rpc::LeaderRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Read(recipes::below(&self.name)))
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::LeaderResponse> {
        let (leader, revision) = recipes::leader(&api.member, &self.name, false).await?;
        Ok(response(api, leader.ok_or(Refusal::NONE_ELECTED)?, revision))
    }
}

fn response(api: &Api, leader: RevRecord, revision: Revision) -> rpc::LeaderResponse {
    rpc::LeaderResponse { header: Some(api.header_at(revision)), kv: Some(convert::key_value(leader)) }
}

impl ServeStream for rpc::LeaderRequest {
    fn needs(&self) -> Needs {
        Serve::needs(self)
    }

    /// Sends the leader and its value, then each new value and each new leader.
    async fn serve(api: &Api, caller: &Caller, lines: &mut Lines<'_, '_>) -> HandlerResult {
        let request =
            lines.only_request().await.map_err(|fault| fault.map(|refusal| api.explain(refusal)))?;
        let observer = Observer::new(api, caller, request).await;
        let mut observer = observer.map_err(|refusal| api.explain(refusal.of_recipe()))?;
        let room = lines.room();
        let mut end = lines.ending.of_long(api);
        loop {
            let news = async { Some(observer.next(&room).await.map_err(Refusal::from)) };
            let gone = async { Some(Err(finished(&mut end).await)) };
            let ended = async {
                while let Ok(true) = lines.receive().await {}
                None
            };
            match future::or(ended, future::or(news, gone)).await {
                None => return Ok(lines.end().await?),
                Some(Err(refusal)) => return Err(api.explain(refusal.of_recipe()).into()),
                Some(Ok((leader, revision))) => lines.respond(response(api, leader, revision)).await?,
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
    state: State,
    /// Leader records that are waiting to be sent, each with the revision for the response header.
    news: VecDeque<(RevRecord, Revision)>,
}

enum State {
    /// The leader has to be looked up. If `here` is set, a serializable read is enough, because the local store has
    /// already applied the deletion of the previous leader.
    Unknown { here: bool },
    /// The leader's key, if there is a leader, as of this revision.
    Known { leader: Option<Bytes>, at: Revision },
}

impl Observer<'_> {
    async fn new<'a>(
        api: &'a Api,
        caller: &Caller,
        request: rpc::LeaderRequest,
    ) -> Result<Observer<'a>, Refusal> {
        api.check(caller, || Serve::needs(&request)).await?;
        api.member.replayed().await;
        let (name, stream) = (request.name, api.member.watch_stream());
        let mut observer =
            Observer { api, name, stream, state: State::Unknown { here: false }, news: VecDeque::new() };
        observer.watch()?;
        Ok(observer)
    }

    /// Starts the watch. Call it before looking up the leader, so that no later change is missed.
    fn watch(&mut self) -> Result<(), Error> {
        let request = WatchRequest { range: recipes::below(&self.name), ..WatchRequest::default() };
        self.stream.create(CANDIDATES, request)
    }

    /// Waits for the next leader, or the next value of the current leader. Cancel-safe.
    async fn next(&mut self, room: &Room) -> Result<(RevRecord, Revision), Error> {
        loop {
            if let Some(told) = self.news.pop_front() {
                return Ok(told);
            }
            if let State::Unknown { here } = self.state {
                let (leader, at) = recipes::leader(&self.api.member, &self.name, here).await?;
                self.state = State::Known { leader: leader.as_ref().map(|leader| leader.key.clone()), at };
                self.news.extend(leader.map(|leader| (leader, at)));
                continue;
            }
            let message = watch::next_message(&mut self.stream, room).await?;
            self.read(message)?;
        }
    }

    fn read(&mut self, WatchMessage { revision, what, .. }: WatchMessage) -> Result<(), Error> {
        let events = match what {
            WatchNews::Events(events) | WatchNews::Part(events) => events,
            WatchNews::Progress => return Ok(()),
            WatchNews::Compacted(_) => {
                self.state = State::Unknown { here: false };
                return self.watch();
            }
        };
        for event in events {
            self.see(&event.record, revision);
        }
        Ok(())
    }

    fn see(&mut self, record: &RevRecord, revision: Revision) {
        let State::Known { leader, at } = &mut self.state else { return };
        let is_led = leader.as_ref().is_some_and(|leader| *leader != record.key);
        if record.rev.main <= *at || is_led {
            return;
        }
        if record.tombstone {
            self.state = State::Unknown { here: true };
            return;
        }
        // If there was no candidate, the first new key becomes the leader.
        *leader = Some(record.key.clone());
        self.news.push_back((record.clone(), revision));
    }
}
