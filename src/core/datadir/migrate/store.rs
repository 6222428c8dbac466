//! The part of the data directory's migration that needs the store and the WAL.

use solder_base::types::{AlarmAction, AlarmKind, Command};
use solder_engine::boot::commands;
use solder_engine::storage::repair_log::Evidence;
use solder_replica::boot::OpenedStorage;
use solder_wal::Disk;

use crate::offline::database::Opener;

impl Opener<'_> {
    /// Versions before 0.4 raise the CORRUPT alarm where this version starts a repair.
    pub fn adopt_corrupt_alarm<D: Disk>(&self, opened: &mut OpenedStorage<D>) {
        let recovery = &self.options.recovery;
        let me = self.identity.member;
        let has_others = opened.recovered.members.members().any(|id| id != me);
        let log = &mut opened.boot.restored;
        if !self.identity.needs_migration || !recovery.auto_repair || !has_others || log.catching_up
        {
            return;
        }

        let mut has_alarm = opened.store.alarms().any(|alarm| alarm == (me, AlarmKind::Corrupt));
        for command in commands(&log.entries) {
            if let Command::Alarm(alarm) = command
                && alarm.member == me
                && alarm.kind == AlarmKind::Corrupt
            {
                has_alarm = alarm.action == AlarmAction::Activate;
            }
        }

        if has_alarm {
            let what = "an older version has found that it differs from the majority's".to_owned();
            self.repairs.on_store_damaged(what, Evidence::Comparison);
            opened.store.mark_damaged();
            log.is_store_damaged = true;
            log.catching_up = true;
            log.committed = log.applied.index;
        }
    }
}
