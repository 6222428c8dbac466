//! What callers may do between two turns. Any output waits for the next turn, which the caller
//! must schedule.

use std::mem;
use std::time::{Duration, Instant};

use solder_base::logging::Suppressed;
use solder_base::types::{AlarmAction, AlarmKind, AlarmRequest, Command, Revision};
use solder_mvcc::lease::Lessor;

use super::Engine;
use crate::input::Recipient;
use crate::storage::wal_worker::WalJob;
use crate::{Control, EngineEvent, MemberMetrics, SharedRecorder, Watches};

impl Engine {
    pub fn control(&mut self, now: Instant, control: Control) {
        self.advance(now);
        let Engine { view, policies, .. } = self;

        match control {
            Control::SetName(name) => {
                let me = view.id();
                view.member_table_mut().set_own_name(me, name);
                policies.publisher.schedule_check();
            }
            Control::InitClientUrls(urls) => policies.publisher.init_client_urls(urls),
            Control::SetClientUrls(urls) => policies.publisher.set_client_urls(urls),

            Control::FoundMember(id, url) => {
                if view.member_table_mut().add_url_hint(id, url.clone()) {
                    log::info!("member {id} was found at {url}");
                    self.peers.table_dirty = true;
                }
            }
            Control::FoundCluster(list, url) => {
                let sender = list.member;
                if view.member_table_mut().set_initial_members(list, url.clone()) {
                    log::info!(
                        "found member {sender} at {url}. Connecting to the members that it listed"
                    );
                    self.peers.table_dirty = true;
                }
            }
            Control::RemovedAccordingTo(peer) => policies.eviction.on_removed(view, peer),
            Control::UpToDate => policies.formation.on_up_to_date(),

            Control::TestVoters => policies.link_tester.test_voters(view),
            Control::HandOverForLearner { to, learner } => {
                if policies.handover.try_begin(view) {
                    self.hand_over(to, learner);
                }
            }
            Control::CanSendCaKey(can_send) => policies.autopilot.set_can_send_key(can_send),
            Control::SentCaKey { to, has_key } => policies.autopilot.record_key_result(to, has_key),

            Control::Statement(statement) => policies.conflicts.receive_statement(view, statement),
            Control::ClearOwnCorruptAlarm => {
                let action = AlarmAction::Deactivate;
                let request = AlarmRequest { action, member: view.id(), kind: AlarmKind::Corrupt };
                self.propose_internal(&Command::Alarm(request), Recipient::Nobody);
            }
        }
    }

    /// Takes the events of `start`, for a caller that needs them before the first turn.
    pub fn take_events(&mut self) -> Vec<EngineEvent> {
        mem::take(&mut self.outputs.events)
    }

    /// Returns the last jobs for the WAL, which may have a commit index to record.
    pub fn shut_down(&mut self) -> Vec<WalJob> {
        if let Some(effect) = self.view.replica.shutdown() {
            self.execute(effect);
        }
        mem::take(&mut self.outputs.to_wal)
    }

    /// A client's task takes its events directly from the hub. `None`: the store is damaged, which
    /// ends all watches.
    pub fn watches(&mut self) -> Option<&mut Watches> {
        (!self.view.is_repairing()).then_some(&mut self.watches)
    }

    /// A client's task renews its lease directly, because a renewal usually writes nothing.
    pub fn lessor(&mut self) -> &mut Lessor {
        &mut self.leases.lessor
    }

    /// The time on the clocks of the lessor and the hub.
    pub fn uptime(&self, now: Instant) -> Duration {
        now - self.view.started_at
    }

    /// For counting what callers serve without a turn.
    pub fn counters(&mut self) -> &mut MemberMetrics {
        &mut self.metrics
    }

    /// Counts a read if it was slow. Returns `Some` if it should be logged.
    pub fn record_read(&mut self, now: Instant, started_at: Instant) -> Option<Suppressed> {
        self.advance(now);
        self.policies.slow_requests.record(&self.view, now - started_at)
    }

    /// How long ago a revision was created, or `None` if this member did not observe it.
    pub fn revision_age(&mut self, now: Instant, revision: Revision) -> Option<Duration> {
        self.advance(now);
        self.policies.revision_times.age(&self.view, revision)
    }

    /// Starts to record the requests that are tagged with `Request::Traced`. Returns `None` if too
    /// many requests are being traced.
    pub fn start_trace(&mut self, now: Instant) -> Option<SharedRecorder> {
        self.advance(now);
        self.policies.traces.start(&self.view)
    }

    /// Ends the timeline with the response, and returns its lines.
    pub fn finish_trace(
        &mut self,
        now: Instant,
        trace: &SharedRecorder,
        is_ok: bool,
    ) -> Vec<String> {
        self.advance(now);
        trace.borrow_mut().finish(&self.view, is_ok)
    }

    pub fn drop_trace(&mut self, trace: &SharedRecorder) {
        self.policies.traces.end(trace);
    }
}
