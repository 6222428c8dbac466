//! Distributes the CA key. Every voter holds it, so that boards can join as long as one voter is left. The key is sent
//! only over mutually authenticated connections (`peer`).
//!
//! ```text
//!   leader wants to promote a learner --> Question::CaKey --> the learner fetches the key from the leader
//!   leader promotes the learner       <-- Reply::CaKey    <-- and stores it
//!   a voter without the key (promoted manually, or its disk was full) asks the other voters until it has it
//! ```

use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future;
use solder_base::{logging::Reminder, signal::within, types::NodeId};
use solder_core::replica::{Question, Reply};

use crate::{
    member::engine::{
        core::Core,
        handle::{CertificateHandle, Member},
    },
    peer::BoardTls,
};

/// A voter without the key asks for it this often.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The delay before the next learner is asked, after a learner failed to fetch the key.
const AGAIN_AFTER: Duration = Duration::from_millis(500);

/// A new voter usually has the key by then, so nothing is logged before.
const SILENT_FOR: Duration = Duration::from_secs(10);

/// Background task that fetches the key when this member needs it. It also finishes interrupted key renewals.
pub(crate) async fn fetch_when_needed<T>(member: Member) -> T {
    let mut lacking: Option<(Instant, Reminder<String>)> = None;
    loop {
        member.certificates().tell_who_gives();
        within(LOOK_EVERY, member.certificates().until_it_votes()).await;
        if member.certificates().lacks_ca_key() {
            member.certificates().make_up_for_key(&mut lacking).await
        } else {
            lacking = None
        }
        member.certificates().go_on_with_renewal().await;
    }
}

/// Background task on the leader that tells learners to fetch the key before they are promoted.
pub(crate) async fn give_to_learners<T>(member: Member) -> T {
    loop {
        let id = member.engine.find_at_a_tick(|core| core.keyless().first().copied()).await;
        let reply = member.engine.ask_of(id, Question::CaKey).await;
        let has_key = matches!(reply, Some(Reply::CaKey(true)));
        member.engine.look(|core| core.note_key(id, has_key));
        Timer::after(AGAIN_AFTER / if has_key { 50 } else { 1 }).await;
    }
}

impl CertificateHandle<'_> {
    /// Waits until this member becomes a voter, so that it can fetch the key immediately. If all holders of the key
    /// were lost first, no board could ever join again.
    async fn until_it_votes(self) {
        let me = self.member.id();
        let votes = |core: &mut Core| core.is_voter(me);
        if self.engine.look(votes) { future::pending().await } else { self.engine.until(votes).await }
    }

    /// Tells autopilot whether this board can send the key. Only then does autopilot wait for learners to have it.
    fn tell_who_gives(self) {
        let gives = self.engine.has_ca_key();
        self.engine.look(|core| core.set_gives_key(gives));
    }

    fn could_have_ca_key(self) -> bool {
        let lacks = |tls: &BoardTls| tls.has_certificate() && !tls.has_ca_key();
        self.engine.trust.borrow().as_ref().is_some_and(lacks)
    }

    pub(crate) fn lacks_ca_key(self) -> bool {
        self.could_have_ca_key() && self.engine.look(|core| core.is_voter(self.member.id()))
    }

    async fn make_up_for_key(self, lacking: &mut Option<(Instant, Reminder<String>)>) {
        let (since, reminder) = lacking.get_or_insert_with(|| (Instant::now(), Reminder::after(SILENT_FOR)));
        if let Err(trouble) = self.fetch_ca_key(None).await {
            log::debug!("no member has sent the CA key: {trouble}");
            if reminder.is_due(trouble.clone(), since.elapsed()) {
                log::warn!("this voter cannot admit boards: it has no CA key yet; retrying: {trouble}");
            }
        }
    }

    /// Handles the leader's notice that this board is about to be promoted. Returns whether the board now has the key.
    pub(crate) async fn takes_ca_key(self, leader: NodeId) -> bool {
        if self.could_have_ca_key()
            && let Err(trouble) = self.fetch_ca_key(Some(leader)).await
        {
            log::warn!("this board is about to become a voter, but cannot get the CA key: {trouble}");
        }
        self.engine.has_ca_key()
    }

    /// Fetches the key from the member `from`, or from any voter if it is `None`.
    pub(crate) async fn fetch_ca_key(self, from: Option<NodeId>) -> Result<(), String> {
        let (key, for_https) = self.engine.with_peers(|peers| Ok(peers.ask_ca_key(from)))?.await?;
        let keep = move |tls: &mut BoardTls| {
            tls.keep_ca_key(&key)?;
            for_https.map_or(Ok(()), |key| tls.keep_https_ca_key(&key))
        };
        self.with_board_tls(keep).await?;
        self.tell_who_gives();
        log::info!("this board has received the CA key: it can admit boards from now on");
        Ok(())
    }
}
