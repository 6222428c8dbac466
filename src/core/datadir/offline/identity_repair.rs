//! Checks `member.toml` before anything acts on it, repairs it, and raises its format.
//!
//! | the file | what happens |
//! |---|---|
//! | has one flipped bit | its checksum corrects the bit |
//! | is otherwise damaged, or missing | it is rebuilt from the WAL and the store |
//! | has no checksum | it is compared with the WAL and the store |
//! | has an older format | it is rewritten (see `migrate`) |
//!
//! An intact file of another member is never replaced. Opening the store or the WAL rejects it.

use std::error::Error;
use std::path::Path;

use solder_base::types::{ClusterId, Command, Index, NodeId, Payload, ProcessStart, StartHistory};
use solder_engine::MemberTable;
use solder_replica::snapshot::{OfflineStore, Replay, open_offline};

use crate::board::checksum_line::{Integrity, differs_by_one_bit};
use crate::board::data_dir::{
    MEMBER, data_format, has_data, inspect_identity, lock_data_dir, random_id,
};
use crate::board::identity::{DATA_FORMAT, Identity};
use crate::board::open_error::OpenError;
use crate::board::options::Options;
use crate::board::store_crashes::{in_store, keeps_crashing};

/// A rebuilt file numbers its starts from the last log index times this, which is above the numbers
/// that peers remember. They would otherwise take the forgotten starts for a rollback. They still
/// detect a rollback by the term and the log.
const STARTS_PER_ENTRY: u64 = 1 << 24;

/// Repairs `member.toml` if it is damaged, and notes that in `options`. Raises an older format, so
/// this must succeed before anything else writes to the directory. Blocks. The caller must not hold
/// the data directory's lock.
pub fn check_identity(options: &mut Options) -> Result<(), OpenError> {
    let has_current_format = matches!(data_format(&options.data_dir), Ok(Some(DATA_FORMAT)));
    match inspect_identity(&options.data_dir) {
        // Locking would create a directory that does not exist yet.
        Ok(None) => return Ok(()),
        Ok(Some((_, Integrity::Intact))) if has_current_format => return Ok(()),
        _ => {}
    }

    let dir = lock_data_dir(&options.data_dir)?;
    dir.remove_outdated_access_copy()?;

    // Look for damage first, because a new checksum would hide it. A repair raises the format too.
    let Some(identity) = find_replacement(options)? else {
        // Locking may have finished an interrupted removal of the member.
        if !has_current_format && has_data(dir.path()) {
            dir.raise_format()?;
        }
        return Ok(());
    };

    let path = dir.path().join(MEMBER);
    if !options.recovery.auto_repair {
        return Err(OpenError::IdentityRepairOff { path });
    }
    dir.save_identity(identity)?;

    log::warn!("repaired {}, which was damaged or missing", path.display());
    options.recovery.was_identity_repaired = true;
    Ok(())
}

/// Returns what the file must contain, or `None` if no damage is evident.
fn find_replacement(options: &Options) -> Result<Option<Identity>, OpenError> {
    let read_owner = || {
        if keeps_crashing(&options.data_dir) {
            return None;
        }
        in_store(|| DataOwner::read(&options.data_dir)).unwrap_or_else(|error| {
            log::warn!("cannot compare {MEMBER} with the WAL and the database: {error}");
            None
        })
    };

    match inspect_identity(&options.data_dir) {
        Ok(Some((identity, Integrity::Corrected))) => Ok(Some(identity)),
        Ok(Some((identity, Integrity::Unknown))) => {
            let corrected = read_owner().map(|owner| owner.correct(identity.clone(), options));
            Ok(corrected.filter(|corrected| *corrected != identity))
        }
        Ok(_) => Ok(None),
        Err(error @ OpenError::DamagedIdentity { .. }) => {
            let rebuilt = read_owner().and_then(|owner| owner.rebuild(options));
            rebuilt.map(Some).ok_or(error)
        }
        Err(error) => Err(error),
    }
}

/// The member that has written a WAL and a store, according to these files.
struct DataOwner {
    cluster: ClusterId,
    member: NodeId,
    name: String,
    /// 0: the member has not published its name and incarnation yet.
    incarnation: u64,
    last_index: Index,
}

impl DataOwner {
    /// Returns `None` unless both exist. The error is only logged.
    fn read(data_dir: &Path) -> Result<Option<DataOwner>, Box<dyn Error>> {
        let Some(offline) = open_offline(data_dir, Replay::Nothing)? else { return Ok(None) };
        let OfflineStore { store, member, unapplied, error } = offline;
        if let Some(error) = error {
            return Err(error.into());
        }
        let Some(member) = member else { return Ok(None) };

        let member_table = MemberTable::new(&store.members()?);
        let row = member_table.row(member).cloned().unwrap_or_default();
        let mut owner = DataOwner {
            cluster: store.cluster(),
            member,
            name: row.name,
            incarnation: row.incarnation,
            last_index: unapplied.last().map_or(store.applied().index, |entry| entry.index()),
        };

        // What the member has said about itself is true even if the entry is not committed.
        for entry in &unapplied {
            if let Payload::Command { data, .. } = &entry.payload
                && let Ok(Command::Publish { member, name, incarnation, .. }) =
                    Command::decode(data)
                && member == owner.member
            {
                owner = DataOwner { name, incarnation, ..owner };
            }
        }
        Ok(Some(owner))
    }

    /// Corrects the fields that are nearly right. A larger difference is not damage: the file may
    /// be another member's, or the cluster may know this member from before its disk was wiped.
    fn correct(self, mut identity: Identity, options: &Options) -> Identity {
        correct_id(&mut identity.cluster.0, self.cluster.0);
        correct_id(&mut identity.member.0, self.member.0);
        if identity.member != self.member || self.incarnation == 0 {
            return identity;
        }

        correct_id(&mut identity.incarnation, self.incarnation);
        if identity.incarnation == 0 {
            identity.incarnation = self.incarnation;
        }

        // A rename from `pi2` to `pi3` also changes one bit, and may not be published yet.
        let may_be_renamed = identity.former_name.is_some() || identity.name == options.name;
        if !may_be_renamed && differs_by_one_bit(identity.name.as_bytes(), self.name.as_bytes()) {
            identity.name = self.name;
        }
        identity
    }

    /// Returns `None` if the incarnation is unknown. Peers would reject any other incarnation.
    fn rebuild(self, options: &Options) -> Option<Identity> {
        if self.incarnation == 0 {
            return None;
        }

        let number = self.last_index.0.saturating_mul(STARTS_PER_ENTRY);
        Some(Identity {
            cluster: self.cluster,
            member: self.member,
            name: self.name,
            incarnation: self.incarnation,
            // A `force-new-cluster` that was left in the config file must not act a second time.
            is_forced: options.recovery.is_force_persistent,
            starts: StartHistory::new([ProcessStart { number, mark: random_id() }]),
            ..Identity::default()
        })
    }
}

/// Replaces `id` if it differs from `actual` in one hexadecimal digit.
fn correct_id(id: &mut u64, actual: u64) {
    let difference = *id ^ actual;
    let wrong_digits = (0..u64::BITS).step_by(4).filter(|shift| (difference >> shift) & 0xf != 0);
    if wrong_digits.count() == 1 {
        *id = actual;
    }
}
