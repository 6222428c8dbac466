//! Explains damaged and repaired storage to operators.

use std::time::{Duration, Instant};

use solder_base::input::format_elapsed;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{CARD_FAILING, STORAGE_DAMAGED, STORAGE_REPAIRED};
use solder_datadir::board::{new_card_advice, salvage_advice};
use solder_engine::Engine;
use solder_engine::remedy::{self, Card, Remedy, Responders};
use solder_engine::storage::failure::{FailureKind, StorageFailure};
use solder_event_loop::EngineHandle;

use crate::Health;

/// How often damage is logged again while it lasts.
const REMINDER_INTERVAL: Duration = Duration::from_secs(600);

const REPAIR_IS_OFF: &str = "Solder does not repair it, because `auto-repair` is false";
const ENABLE_REPAIR: &str = "set `auto-repair = true`, and restart Solder";
#[derive(Default)]
pub(super) struct DamageReports {
    /// The path of a small file that is damaged, and the fix if its repair fails.
    file: Option<(String, String)>,
    logged_at: Option<Instant>,
}

impl Health {
    /// Returns whether the store is damaged or being repaired. The member then serves no data.
    pub fn is_repairing(&self) -> bool {
        self.engine.status().is_repairing()
    }

    /// Returns whether the member runs without its storage until the process ends.
    pub fn has_storage_failed(&self) -> bool {
        self.engine.status().storage.has_failed
    }

    pub async fn wait_for_storage_failure(&self) -> StorageFailure {
        self.failure_waiters.wait_until(|| self.has_storage_failed()).await;
        self.engine.read(Engine::failure).expect("a failure is final")
    }

    pub fn set_damaged_file(&self, file: Option<(String, String)>) {
        self.damage.borrow_mut().file = file;
    }

    /// Describes the most serious damage that is not repaired yet.
    pub fn damage_condition(&self) -> Option<Condition> {
        store_condition(&self.engine)
            .or_else(|| wal_condition(&self.engine))
            .or_else(|| self.file_condition())
    }

    fn file_condition(&self) -> Option<Condition> {
        if let Some(problem) = self.engine.repairs().unrepaired_file.get() {
            let fix = "check the disk, and restart Solder with `auto-repair = true`";
            return Some(STORAGE_DAMAGED.with(problem.clone(), fix));
        }

        let (path, fix) = self.damage.borrow().file.clone()?;
        let problem = format!("{path} is damaged or missing");
        Some(if self.engine.options().recovery.auto_repair {
            STORAGE_DAMAGED.with(
                format!("{problem}. Solder is repairing it"),
                format!("if this persists, {fix}"),
            )
        } else {
            STORAGE_DAMAGED.with(format!("{problem}. {REPAIR_IS_OFF}"), ENABLE_REPAIR)
        })
    }

    pub(super) fn repaired_condition(&self) -> Option<Condition> {
        let record = self.engine.repairs().get();
        let is_outdated = record.repairs <= 1 && self.is_repairing();
        if record.warning_hours_left == 0 || is_outdated {
            return None;
        }

        let parts = Vec::from_iter(record.repaired).join(" and ");
        let mut details = format!("Solder has repaired damage to {parts} on this board");
        if record.keeps_set_aside {
            let file = self.engine.dir.db().join("data.mdb.damaged");
            details += &format!(". The old database was set aside as {}", file.display());
        }

        Some(match record.repairs {
            ..=1 => STORAGE_REPAIRED.report(details),
            count => {
                CARD_FAILING.report(format!("{details}. Its storage was damaged {count} times"))
            }
        })
    }

    pub(super) fn log_damage(&self) {
        if let Some(condition) = store_condition(&self.engine) {
            log::error!("{condition}");
            self.damage.borrow_mut().logged_at = Some(Instant::now());
        }
    }

    pub(super) fn remind_of_damage(&self) {
        let logged_at = self.damage.borrow().logged_at;
        if self.is_repairing() && logged_at.is_none_or(|at| at.elapsed() >= REMINDER_INTERVAL) {
            self.log_damage();
        }
    }
}

pub(super) fn store_condition(engine: &EngineHandle) -> Option<Condition> {
    if let Some(StorageFailure { kind, problem, mut fix }) = engine.read(Engine::failure) {
        if kind == FailureKind::Disk {
            fix += &format!(". {}", keep_data_advice(engine));
        }
        let details = format!(
            "this board's storage has failed, so it serves no keys and runs only its own devices: \
             {problem}"
        );
        return Some(STORAGE_DAMAGED.with(details, fix));
    }
    if !engine.status().is_repairing() {
        return None;
    }

    let what = engine.repairs().get().store.map(|damage| format!(" ({})", damage.what));
    let (state, fix) = explain_repair(engine);
    let details = format!("this board's database is damaged{}. {state}", what.unwrap_or_default());
    Some(STORAGE_DAMAGED.with(details, fix))
}

/// How the data survives the replacement of this board's SD card.
fn keep_data_advice(engine: &EngineHandle) -> String {
    let setup = engine.options().setup();
    if !engine.status().has_others() {
        let salvage = new_card_advice(setup);
        return format!("To keep the data of a single board, first {salvage}");
    }

    let rejoin = |responders| {
        remedy::choose(Card::New, None, responders)
            .with_invitations(engine.member_table().uses_board_keys())
    };
    let is_needed_for_quorum =
        engine.status().is_voter(engine.id()) && engine.status().voters().len() <= 2;
    if is_needed_for_quorum {
        return format!(
            "To keep the data, stop Solder here, and {}. Afterwards, {} on the new card",
            remedy::choose(Card::New, None, Responders::Survivor("another board"))
                .advice(setup.of_other_boards()),
            rejoin(Responders::Successor("that board")).advice(setup)
        );
    }

    let rejoin = rejoin(Responders::Quorum("another board"));
    let removal = match rejoin {
        Remedy::RejoinStatic { .. } => format!("remove the member {}, ", engine.status().name()),
        _ => String::new(),
    };
    format!("The other boards have the data: {removal}{} on the new card", rejoin.advice(setup))
}

/// Returns the state of the store's repair, and what an operator can do.
fn explain_repair(engine: &EngineHandle) -> (String, String) {
    let salvage = salvage_advice(engine.options().setup());
    if engine.status().is_alone() {
        let state = if engine.options().recovery.auto_repair {
            "No other board has a copy. Solder keeps checking it, and repairs it only if no \
             current data is lost"
        } else {
            REPAIR_IS_OFF
        };
        return (state.into(), format!("if this persists, {salvage}"));
    }

    let last_resort = last_resort(engine);
    if !engine.read(Engine::has_repair_source) {
        return ("Solder cannot repair it, because no other board may vote".into(), last_resort);
    }
    if !engine.options().recovery.auto_repair {
        return (REPAIR_IS_OFF.into(), ENABLE_REPAIR.into());
    }
    if let Some(until) = engine.status().data.repair_delayed_until {
        let delay = until.saturating_duration_since(Instant::now());
        let state = format!(
            "The damage keeps recurring, so the next repair starts in {}",
            format_elapsed(delay)
        );
        return (state, CARD_FAILING.fix().into());
    }
    // Having a leader is not enough, because its database may be damaged too.
    if engine.status().data.received_records.is_some() {
        return ("It is being repaired with a copy from the leader".into(), String::new());
    }

    let fix = format!("start any boards that are offline. If this persists, {last_resort}");
    ("It is waiting for a copy from a leader with intact data".into(), fix)
}

fn wal_condition(engine: &EngineHandle) -> Option<Condition> {
    let what = engine.repairs().get().wal?;
    let (state, fix) = if !engine.options().recovery.auto_repair {
        (REPAIR_IS_OFF, ENABLE_REPAIR.to_owned())
    } else if engine.status().has_leader() {
        ("It is being repaired", String::new())
    } else {
        let fix = format!(
            "start the other boards. If they cannot elect a leader, {}",
            last_resort(engine)
        );
        ("It will be repaired once there is a leader", fix)
    };
    Some(STORAGE_DAMAGED.with(format!("{what}. {state}"), fix))
}

fn last_resort(engine: &EngineHandle) -> String {
    let setup = engine.options().setup();
    format!(
        "stop Solder here, and {}. If no board has intact data, {}",
        remedy::choose(Card::Unusable, None, Responders::Survivor("a board with intact data"))
            .advice(setup.of_other_boards()),
        salvage_advice(setup)
    )
}
