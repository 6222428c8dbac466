//! Finds the newest credentials and the highest revision of a backup's cluster.
//!
//! This board's disk misses whatever was revoked while the board was off, and a new SD card misses
//! everything. So a *survey* also asks the cluster's members. Every acknowledged revocation has
//! reached a quorum of voters. The survey has therefore seen them all if it has read a quorum.

pub mod members;
pub mod probe;
pub mod running;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use solder_base::types::{NodeId, Revision};
use solder_config::Settings;
use solder_datadir::board;
use solder_datadir::offline::{BackupRelation, Predecessor};
use solder_peer::CaBackup;

use crate::data_dir;
use crate::file::Backup;
use crate::restore::access::CurrentData;
use crate::survey::members::{MemberData, MemberResponses, display_name};

pub struct Survey {
    /// The newest credentials, if any board has newer data than the backup.
    newest: Option<CurrentData>,
    /// The highest revision in the backup or on any board.
    pub revision: Revision,
    pub report: SurveyReport,
}

/// The fields that a survey adds to the result of a command.
#[derive(Clone, Serialize)]
pub struct SurveyReport {
    pub revocations_may_be_missing: bool,
    /// The other boards that have sent their credentials.
    pub responding_boards: BTreeSet<String>,
    /// The remaining boards, each with the reason.
    pub silent_boards: BTreeMap<String, String>,
}

impl Survey {
    /// Changes nothing, and works whether or not this board's server runs. `own` is this board's
    /// data, and `ca` is the CA of the backup's cluster.
    pub fn take(
        settings: &Settings,
        backup: &Backup,
        own: Option<&CurrentData>,
        ca: Option<&CaBackup>,
    ) -> Survey {
        let related = own.filter(|own| own.is_related()).map(|own| &own.store);
        let responses = ask_related_members(settings, backup, related, ca);
        let remote = || responses.received.iter().map(|data| &data.store);

        let own_newer = own.filter(|own| own.is_newer()).map(|own| &own.store);
        let remote_newer =
            remote().filter(|store| relation(store, backup) == BackupRelation::Newer);
        let latest = latest_copies(own_newer.into_iter().chain(remote_newer));

        let incarnation = data_dir::inspect(&settings.data_dir, board::incarnation);
        let is_complete = !latest.is_empty()
            && (responses.others(incarnation).next().is_some()
                || related.is_some_and(|own| knows_all_revocations(own, backup)))
            && latest.iter().all(|copy| has_read_quorum(copy, related, incarnation, &responses));

        let revisions = remote().chain(own.map(|own| &own.store)).map(|store| store.revision);
        let mut report = SurveyReport::new(&responses, incarnation, is_complete);
        // This board takes the place of a sole member, even under another name.
        if let [sole] = &backup.cluster.boards[..]
            && related.is_none_or(|own| own.cluster.boards.len() <= 1)
        {
            report.silent_boards.remove(&sole.name);
        }
        Survey {
            newest: merge(&latest, backup, own),
            revision: revisions.fold(backup.contents.head.revision, Ord::max),
            report,
        }
    }

    /// The data from which the restore takes its credentials.
    pub fn newest<'a>(&'a self, own: Option<&'a CurrentData>) -> Option<&'a CurrentData> {
        self.newest.as_ref().or(own)
    }

    /// The data with which the final report compares the result. If this board was in use in
    /// another cluster, the report must say what the board has lost.
    pub fn replaced(&self, own: Option<CurrentData>) -> Option<CurrentData> {
        let was_used_elsewhere = own.as_ref().is_some_and(|own| {
            let cluster = &own.store.cluster;
            let is_used =
                cluster.has_ca() || cluster.boards.len() > 1 || !cluster.auth.users.is_empty();
            is_used && !own.is_related()
        });
        if was_used_elsewhere { own } else { self.newest.clone().or(own) }
    }
}

/// Whether no other board can know of a revocation. Even the only voter cannot rule that out,
/// because a learner may have been recovered without it. Nor can data from an earlier restore.
fn knows_all_revocations(own: &Predecessor, backup: &Backup) -> bool {
    own.cluster.boards.len() <= 1 && own.cluster.id == backup.cluster.id
}

fn relation(store: &Predecessor, backup: &Backup) -> BackupRelation {
    // The member may have accepted this board's keys, which can be from another CA.
    let has_same_ca = false;
    store.cluster.relation_to(&backup.cluster, has_same_ca)
}

fn ask_related_members(
    settings: &Settings,
    backup: &Backup,
    own: Option<&Predecessor>,
    ca: Option<&CaBackup>,
) -> MemberResponses {
    let mut responses = members::ask(settings, ca, &backup.cluster, own);
    responses.received.retain(|data| relation(&data.store, backup) != BackupRelation::Unrelated);

    // Static members must start with equal stores, so the boards that are already restored must
    // not pass on their later changes.
    if settings.peers.initial_cluster.len() > 1 {
        let old_cluster = own.map_or(backup.cluster.id, |own| own.cluster.id);
        responses.received.retain(|data| data.store.cluster.id == old_cluster);
    }
    responses
}

/// Leaves out each copy that an intact copy supersedes. Several remain if the cluster has split.
fn latest_copies<'a>(copies: impl Iterator<Item = &'a Predecessor>) -> Vec<&'a Predecessor> {
    let replaces = |new: &Predecessor, old: &Predecessor| !new.is_damaged && new.supersedes(old);

    let mut latest: Vec<&Predecessor> = Vec::new();
    for copy in copies {
        if !latest.iter().any(|kept| replaces(kept, copy)) {
            latest.retain(|kept| !replaces(copy, kept));
            latest.push(copy);
        }
    }
    latest
}

/// Combines the revocations of all copies. If a user differs, the copy with more changes wins.
fn merge(
    copies: &[&Predecessor],
    backup: &Backup,
    own: Option<&CurrentData>,
) -> Option<CurrentData> {
    let mut copies = copies.to_vec();
    copies.sort_by_key(|copy| (!copy.is_damaged, copy.cluster.auth.revision, copy.revision));

    let mut store = copies.pop()?.clone();
    for other in copies {
        store.merge_revocations(other, &backup.cluster, &backup.tokens);
    }

    // The members of another cluster must not turn this board's authentication off.
    let is_enabled = store.cluster.auth.is_enabled || backup.cluster.auth.is_enabled;
    if let Some(own) = own
        && !own.is_related()
        && own.store.cluster.auth.is_enabled
        && !is_enabled
    {
        store.cluster.auth = own.store.cluster.auth.clone();
    }
    Some(CurrentData { store, relation: BackupRelation::Newer })
}

/// Whether the survey has read the whole logs of a quorum of the cluster that `copy` is from.
/// `incarnation` identifies this board.
fn has_read_quorum(
    copy: &Predecessor,
    own: Option<&Predecessor>,
    incarnation: Option<u64>,
    responses: &MemberResponses,
) -> bool {
    let is_usable = |store: &Predecessor| store.cluster.id == copy.cluster.id && !store.is_damaged;
    let own_row = copy.cluster.members().find(|(_, row)| Some(row.incarnation) == incarnation);
    let own_id = own_row.map(|(id, _)| id);

    let complete =
        responses.received.iter().filter(|data| data.response.credentials.has_applied_log);
    let mut read: BTreeSet<NodeId> =
        complete.filter(|data| is_usable(&data.store)).map(MemberData::id).collect();
    if own.is_some_and(is_usable) {
        read.extend(own_id);
    }

    let voters = &copy.membership.voters;
    voters.intersection(&read).count() > voters.len() / 2
}

impl SurveyReport {
    /// `incarnation` identifies this board, which is not listed.
    pub fn new(
        responses: &MemberResponses,
        incarnation: Option<u64>,
        is_complete: bool,
    ) -> SurveyReport {
        let others = responses.others(incarnation);
        let responding_boards: BTreeSet<String> = others.map(MemberData::name).collect();

        let mut silent_boards = BTreeMap::new();
        for (member, error) in &responses.failed {
            let name = display_name(member.id, &member.row);
            if Some(member.row.incarnation) != incarnation && !responding_boards.contains(&name) {
                silent_boards.insert(name, error.to_string());
            }
        }
        SurveyReport { revocations_may_be_missing: !is_complete, responding_boards, silent_boards }
    }
}
