//! Replaces a dead board. `--replace attic` gives the new board that member's name, and with it its
//! devices, commands and wires.
//!
//! ```text
//!   no data --joins--> a member named attic, or attic-4455 if attic exists
//!     |
//!     +-- no other member is named attic -----------> takes the name
//!     +-- attic has been unreachable long enough ---> removes attic, then takes the name
//!     '-- the leader can reach attic ---------------> keeps its own name and logs a warning
//! ```
//!
//! - Removing an unreachable member never costs the quorum. Only the leader knows whether a member
//!   is reachable. The new board asks it with an ordinary client request.
//! - `member.toml` records the pending replacement from the first start until one of these
//!   outcomes. So the power may fail at any point, and the setting has no effect on a member that
//!   already has data.
//!
//! *Autopilot* is the leader's automatic management of members and their roles. If it is off, the
//! board removes no member.

use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::input::format_elapsed;
use solder_base::signal::within;
use solder_base::types::{Error, NodeId};
use solder_client::rpc::conditions::NOT_REPLACED;
use solder_datadir::board::record::BoardName;
use solder_engine::Control;
use solder_replica::autopilot::Contact;

use super::Joining;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the old board must be unreachable. A reboot takes less. If autopilot replaces voters
/// sooner, its shorter delay is used.
const OFFLINE_MIN: Duration = Duration::from_secs(60);

/// How long the old board must stay reachable to count as alive. A dead board still appears
/// reachable for a moment.
const ONLINE_MIN: Duration = Duration::from_secs(10);

/// The old board's reachability as the leader last reported it, and when this board first saw that
/// state.
struct LastContact {
    contact: Contact,
    since: Instant,
}

/// What a pending replacement does next.
enum ReplacementStep {
    /// Check again later. Holds a description of what the board is waiting for.
    Wait(String),
    /// The name is free, or autopilot will free it. `was_free` means that no member had it when
    /// this board joined.
    TakeName { was_free: bool },
    /// The board keeps its current name, for this reason.
    KeepName(String),
}

impl Joining {
    /// Returns the name of the member to replace, while the replacement is pending.
    pub fn pending_replacement(&self) -> Option<String> {
        self.engine.identity().replaces.clone()
    }

    /// Runs a pending replacement until it succeeds or is abandoned. Returns immediately if none is
    /// pending. Calls `report_progress` with a description of what the board is waiting for.
    pub async fn run_replacement(&self, report_progress: impl Fn(&str)) {
        let mut last = LastContact::new(Contact::Pending);
        if let Some(name) = self.pending_replacement() {
            log::info!("this board joined as {} to replace {name}", self.engine.status().name());
        }

        while let Some(name) = self.pending_replacement() {
            match self.next_step(&name, &mut last).await {
                Ok(ReplacementStep::TakeName { was_free }) => self.take_name(&name, was_free).await,
                Ok(ReplacementStep::KeepName(reason)) => self.keep_name(&name, &reason),
                Ok(ReplacementStep::Wait(reason)) => self.wait(&report_progress, &reason).await,
                Err(error) => {
                    last = LastContact::new(Contact::Pending);
                    let reason = format!("cannot replace {name} yet: {error}");
                    self.wait(&report_progress, &reason).await;
                }
            }
        }
    }

    async fn wait(&self, report_progress: impl Fn(&str), reason: &str) {
        report_progress(reason);
        Timer::after(CHECK_INTERVAL).await;
    }

    /// Decides the next step, and removes the old member if it has been unreachable for long
    /// enough.
    async fn next_step(
        &self,
        name: &str,
        last: &mut LastContact,
    ) -> Result<ReplacementStep, Error> {
        let linearizable = true;
        let members = self.membership().list(linearizable).await?;
        let me = self.engine.id();
        let Some(other) = members.iter().find(|info| info.name == name && info.id != me) else {
            return Ok(ReplacementStep::TakeName { was_free: self.engine.status().name() == name });
        };
        if self.is_same_board(other.id) {
            // The other member is this board from before it lost its data. Autopilot removes it.
            return Ok(ReplacementStep::TakeName { was_free: false });
        }

        let roles = self.membership().roles().await?;
        // The list of roles is empty if autopilot is off.
        if roles.is_empty() {
            let reason = "this cluster's voters are managed manually, so members are not removed \
                          automatically";
            return Ok(ReplacementStep::KeepName(reason.to_owned()));
        }

        let reported = roles.iter().find(|role| role.id == other.id);
        last.update(reported.map_or(Contact::Pending, |role| role.contact));
        self.act_on_contact(name, other.id, last).await
    }

    /// Removes the old member, gives up or waits, depending on how long the leader has or has not
    /// reached that member.
    async fn act_on_contact(
        &self,
        name: &str,
        id: NodeId,
        last: &LastContact,
    ) -> Result<ReplacementStep, Error> {
        let unchanged_for = last.since.elapsed();
        let offline_min = match self.engine.cluster_settings().replace_after_s {
            // The setting has never been made.
            0 => OFFLINE_MIN,
            seconds => Duration::from_secs(seconds.into()).min(OFFLINE_MIN),
        };

        let wait_reason = match last.contact {
            Contact::Unreachable if unchanged_for >= offline_min => {
                self.membership().remove(id).await?;
                log::info!("removed {name} (ID {id}). This board replaces it and takes its name");
                return Ok(ReplacementStep::TakeName { was_free: false });
            }
            Contact::Reachable if unchanged_for >= ONLINE_MIN => {
                let reason = format!("{name} is running and the leader can reach it");
                return Ok(ReplacementStep::KeepName(reason));
            }
            Contact::Unreachable => {
                // `solder join` prints each new text, so this one does not count down.
                format!(
                    "{name} is offline. This board will replace it within {}",
                    format_elapsed(offline_min)
                )
            }
            Contact::Reachable => {
                format!("cannot replace {name} while the leader can still reach it")
            }
            Contact::Pending => {
                format!("the newly elected leader is still checking whether {name} is offline")
            }
        };
        Ok(ReplacementStep::Wait(wait_reason))
    }

    /// Whether member `id` has the same hardware fingerprint as this board. An empty fingerprint
    /// matches none.
    fn is_same_board(&self, id: NodeId) -> bool {
        let table = self.engine.member_table();
        let Some(other) = table.row(id) else { return false };
        let Some(own) = table.row(self.engine.id()) else { return false };
        !own.board.is_empty() && own.board == other.board
    }

    /// Ends the replacement: saves the new name on disk, and publishes it in the member table.
    /// Adds a notice if `was_free`, because the name may be mistyped.
    async fn take_name(&self, name: &str, was_free: bool) {
        let written = self.engine.update_identity(|identity| {
            identity.name = name.to_owned();
            // The operator chose this name, so it no longer follows the host name.
            identity.host_name = None;
            identity.replaces = None;
        });
        if let Err(error) = written {
            log::warn!("cannot save this board's new name: {error}");
        }

        // A board that returns under its own name, as after a restore, has not mistyped that name.
        let previous = BoardName::read_previous(&self.engine.options().data_dir);
        if was_free && previous.is_none_or(|previous| previous.name != name) {
            // An older `solder join` matches "no member was called {name}".
            let details = format!(
                "no member was called {name}, so --replace had nothing to replace. This board is \
                 now named {name}"
            );
            log::info!("{details}");
            let mut notice = NOT_REPLACED.with(details, "");
            "info".clone_into(&mut notice.severity);
            self.health.report(notice);
        }

        self.engine.control(Control::SetName(name.to_owned()));
        let me = self.engine.id();
        let is_published = || self.engine.member_row(me).is_some_and(|row| row.name == name);
        // Without a leader, the name is published later.
        within(self.engine.timing().request_timeout, self.engine.wait_until(is_published)).await;
    }

    /// Abandons the replacement, and raises a health warning with the reason.
    fn keep_name(&self, name: &str, reason: &str) {
        if let Err(error) = self.engine.update_identity(|identity| identity.replaces = None) {
            log::warn!(
                "cannot cancel the replacement of {name}: {error}. This board will retry the \
                 replacement at its next start"
            );
        }

        let own_name = self.engine.status().name();
        // An older `solder join` matches "{name} is not replaced".
        let details = format!(
            "{name} is not replaced: {reason}. This board joined as an additional member named \
             {own_name}"
        );
        let fix = format!(
            "to replace it anyway, stop {name}, run `solder member remove {name}`, and start this \
             board with --name={name}"
        );
        self.health.warn(NOT_REPLACED.with(details, fix));
    }
}

impl LastContact {
    fn new(contact: Contact) -> LastContact {
        LastContact { contact, since: Instant::now() }
    }

    fn update(&mut self, contact: Contact) {
        if self.contact != contact {
            *self = LastContact::new(contact);
        }
    }
}
