//! Starts the *engine*, the event loop that drives Raft and the storage threads, and the modules
//! around it. Routes events and peers' requests to them.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::FutureExt as _;
use futures_lite::future::BoxedLocal;
use solder_auth::Access;
use solder_base::signal::PollOnWake;
use solder_base::types::NodeId;
use solder_engine::options::AutoCompaction;
use solder_engine::{EngineEvent, FatalError};
use solder_event_loop::{Authority, EngineHandle, OpenedMember};
use solder_health::Health;
use solder_join::Joining;
use solder_join::certificates::Certificates;
use solder_peer::{Peers, TlsIdentity};
use solder_replica::{PeerRequest, PeerResponse};

use crate::{
    BoardCallHandler, Member, Modules, RunningMember, auto_compaction, client_urls, quota_recovery,
};

/// Starts the threads. The returned future runs the member and must be polled first whenever
/// the main thread wakes. It completes when the member is stopped or hits a fatal error.
/// Without `peers`, the member has no connections to other members.
pub fn start(
    mut opened: OpenedMember,
    peers: Option<Peers>,
) -> (RunningMember, BoxedLocal<Result<(), FatalError>>) {
    let has_zero_retention = matches!(
        opened.options.storage.auto_compaction,
        Some(AutoCompaction::Revisions(0) | AutoCompaction::Periodic(Duration::ZERO))
    );
    if has_zero_retention {
        log::info!("automatic compaction is off, because its retention is 0");
    }

    let board_tls = opened.board_tls.take();
    let engine = EngineHandle::start(opened, peers);
    let modules = Rc::new(Modules::start(&engine, board_tls));
    let member = Member { engine, modules, authority: Cell::new(Authority::Board) };

    // The first events carry the access tokens, on which the client URLs depend.
    member.engine.deliver_first_events(|event| member.modules.handle_event(&member.engine, event));
    client_urls::initialize(&member);
    member.serve_absences();
    member.serve_comparisons();
    member.serve_client_writes();
    member.serve_credentials();
    member.serve_links();
    member.serve_store_reports();
    member.serve_voter_checks();

    (RunningMember(member.clone()), Box::pin(member.run()))
}

impl Modules {
    fn start(engine: &Rc<EngineHandle>, board_tls: Option<TlsIdentity>) -> Modules {
        let health = Rc::new(Health::new(engine.clone()));
        let certificates = Rc::new(Certificates::new(engine.clone(), health.clone(), board_tls));
        let joining = Joining::start(engine.clone(), health.clone(), certificates.clone());
        let access = Access::new(engine.clone(), certificates.clone(), joining.clone());
        Modules {
            health,
            certificates,
            joining,
            access,
            board_calls: BoardCallHandler::default(),
            absences: Rc::default(),
            check_written_at: Cell::default(),
        }
    }

    fn handle_event(&self, engine: &EngineHandle, event: &EngineEvent) {
        if let EngineEvent::Tick(now) = event {
            self.absences.observe(engine, *now);
        }
        self.health.handle_event(event);
        self.certificates.handle_event(event);
        self.access.handle_event(event);
    }
}

impl Member {
    /// Runs the event loop, which is polled first, and the background tasks.
    async fn run(self) -> Result<(), FatalError> {
        let event_loop = self.engine.run(|event| self.modules.handle_event(&self.engine, event));
        let tasks = PollOnWake::new(async {
            self.run_background_tasks().await;
            unreachable!("a background task has ended");
        });
        event_loop.or(tasks).await
    }

    async fn run_background_tasks(&self) {
        self.engine
            .peer_calls()
            .serve(|from, request| self.handle_peer_request(from, request))
            .or(self.perform_calls())
            .or(Box::pin(self.handle_conflicts()))
            .or(Box::pin(self.maintain_storage()))
            .or(self.health().check_currency())
            .or(self.health().watch_former_peers())
            .or(self.certificates().run())
            .or(self.joining().run())
            .or(client_urls::publish(self))
            .or(auto_compaction::run(&self.engine))
            .or(Box::pin(quota_recovery::run(&self.engine)))
            .or(Box::pin(self.reconnect_learners()))
            .or(self.auth().run())
            .await;
    }

    async fn handle_peer_request(&self, from: NodeId, request: PeerRequest) -> PeerResponse {
        match request {
            PeerRequest::CaKey => {
                // The leader is about to promote this board, which should first fetch the CA key.
                let has_key = self.certificates().prepare_for_promotion(from).await;
                PeerResponse::CaKey(has_key)
            }
            PeerRequest::Conditions { of_all } => self.health().reply_with_conditions(of_all).await,
            PeerRequest::HasRetention => {
                PeerResponse::HasRetention(self.engine.options().storage.auto_compaction.is_some())
            }
            PeerRequest::BoardCall { target, timeout_ms, body } => {
                let timeout = Duration::from_millis(timeout_ms.into());
                let call = self.board_calls().call_directly(target, body, timeout);
                // Boxed, because most requests are lease renewals.
                PeerResponse::BoardCall(Box::pin(call).await)
            }
            PeerRequest::Login(token) => self.auth().login_reply(&token),
            PeerRequest::KeepAlive(_)
            | PeerRequest::TimeLeft(_)
            | PeerRequest::Roles
            | PeerRequest::Positions => {
                // Any error becomes `NotLeading`, which makes the sender retry.
                let response = self.engine.peer_calls().handle_leader_request(request).await;
                response.unwrap_or(PeerResponse::NotLeading)
            }
        }
    }
}
