//! Chooses the revision at which a restored or recovered cluster starts.
//!
//! It must be above every revision that a client has seen, or the fencing revisions of locks
//! repeat. After all SD cards are lost, only the clock can tell two restores of one backup apart.
//! So the revision is the Unix time in microseconds. No cluster writes a million times a second, so
//! its revision never catches up with the clock.
//!
//! The history is discarded, which tells watchers to read the current state again. With
//! `--keep-history`, it lasts only until the next compaction. If the cluster compacts by revisions,
//! the raised revision brings that compaction within minutes.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use solder_base::types::Revision;
use solder_datadir::clock;
use solder_engine::options::AutoCompaction;

use crate::file::BackupFile;
use crate::restore::RestoreAttempt;
use crate::survey::Survey;
use crate::warning::Warning;

/// The years 2025 to 2199. Any other date is wrong. The end is far below 2^53, up to which
/// JavaScript and jq represent integers exactly.
const PLAUSIBLE_US: Range<i64> = 1_735_689_600_000_000..7_258_118_400_000_000;

/// Without a clock, this skips the revisions that only lost boards had. etcd's manual suggests it.
const FIXED_BUMP: i64 = 1_000_000_000;

/// The smallest increase. It is one second, so the clock has passed it before the next restore.
const BUMP_MIN: i64 = 1_000_000;

/// The largest `--bump-revision`. Even on top of a revision from the clock, it stays below 2^53.
pub const BUMP_MAX: i64 = 1_000_000_000_000_000;

const HOUR_US: i64 = 3_600_000_000;

/// Returns the revision of a restored cluster. `None` keeps the backup's revision and history.
pub(crate) fn for_restore(
    attempt: &RestoreAttempt<'_>,
    survey: &Survey,
    warnings: &mut Vec<Warning>,
) -> Option<Revision> {
    let saved = attempt.backup.contents.head.revision;
    let highest = survey.revision;
    let bump = attempt.bump_revision;
    let is_static = !attempt.is_alone();

    // Clients that move from etcd resume their watches.
    let is_etcd = matches!(attempt.backup.file, BackupFile::Etcd(_));
    if is_etcd && bump.is_none() && (is_static || highest == saved) {
        return None;
    }

    // The raised revision makes all of the backup's history old enough to be compacted.
    if attempt.keep_history
        && let Some(AutoCompaction::Revisions(count)) = attempt.settings.store.auto_compaction
    {
        warnings.push(Warning::ShortHistory(count));
    }
    if is_static {
        return Some(for_static_member(saved, highest, bump, warnings));
    }

    // Without a complete survey, only the clock keeps revisions from repeating.
    let now_us = unix_time_us();
    let is_clock_reliable = is_usable(now_us, highest) && clock::confirm_locally() != Some(false);
    if survey.report.revocations_may_be_missing && !is_clock_reliable {
        warnings.push(Warning::UnconfirmedDate);
    }
    Some(raise(highest, now_us).max(Revision(saved.0.saturating_add(bump.unwrap_or(0)))))
}

/// Static members must all reach the same revision. They have only the backup and the flags in
/// common, so neither the clock nor a board's data may count.
fn for_static_member(
    saved: Revision,
    highest: Revision,
    bump: Option<i64>,
    warnings: &mut Vec<Warning>,
) -> Revision {
    let raised = Revision(saved.0.saturating_add(bump.unwrap_or(FIXED_BUMP)));
    if raised < highest {
        // Round up, so that all boards suggest the same number.
        let needed = ((highest.0 - saved.0) / FIXED_BUMP + 2).saturating_mul(FIXED_BUMP);
        warnings.push(Warning::RevisionsRepeat { highest, needed });
    } else if bump.is_none() {
        // A new SD card has no record of an earlier restore.
        warnings.push(Warning::RevisionsMayRepeat);
    }
    raised
}

/// The revision of a recovered cluster. `highest` is the highest revision on any reachable board.
pub(crate) fn for_recovery(highest: Revision) -> Revision {
    raise(highest, unix_time_us())
}

fn raise(highest: Revision, now_us: i64) -> Revision {
    if is_usable(now_us, highest) {
        return Revision(now_us.max(highest.0 + BUMP_MIN));
    }

    // Even a wrong clock runs, so two restores of one backup get different revisions.
    Revision(highest.0.saturating_add(FIXED_BUMP + now_us % HOUR_US))
}

fn is_usable(now_us: i64, highest: Revision) -> bool {
    PLAUSIBLE_US.contains(&now_us) && now_us > highest.0.saturating_sub(BUMP_MIN)
}

fn unix_time_us() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_US: i64 = 1_800_000_000_000_000;
    const MINUTE_US: i64 = 60_000_000;

    #[test]
    fn a_later_restore_of_an_older_backup_has_a_higher_revision() {
        let first = raise(Revision(100), NOW_US);
        let second = raise(first, NOW_US + MINUTE_US);
        let third = raise(Revision(50), NOW_US + 2 * MINUTE_US);

        assert!(first < second && second < third);
    }

    #[test]
    fn rises_and_stays_exact_in_javascript_with_any_clock() {
        for highest in [Revision(100), Revision(NOW_US)] {
            for now_us in [0, NOW_US - HOUR_US, NOW_US, PLAUSIBLE_US.end - HOUR_US, 9 * NOW_US] {
                let first = raise(highest, now_us);
                let second = raise(highest, now_us + MINUTE_US);

                assert!(highest < first && first < second, "{highest} at {now_us}");
                assert!(second.0 + BUMP_MAX < 1 << 53, "{highest} at {now_us}");
            }
        }
    }
}
