//! What the operator should know about a restore that succeeds.

use std::path::PathBuf;

use solder_base::types::Revision;

#[derive(Clone, derive_more::Display)]
pub enum Warning {
    #[display("Warning: there is no group {group}, so {} gets root's group", path.display())]
    MissingGroup { group: String, path: PathBuf },
    #[display("Warning: {_0} did not start. See `journalctl -u {_0}`")]
    UnitFailed(String),
    #[display(
        "Warning: daily backups will fail, because {} does not exist. Mount its disk, or create \
         the directory",
        _0.display()
    )]
    MissingBackupDir(PathBuf),
    #[display(
        "Warning: this board keeps only the last {_0} revisions, so it discards the backup's \
         history within minutes. To keep the history, set auto-compaction-retention to 0 and \
         restart Solder"
    )]
    ShortHistory(i64),
    #[display(
        "Warning: the cluster had already reached revision {highest}, so fencing revisions will \
         repeat. To prevent that, restore every board with `--bump-revision {needed}`"
    )]
    RevisionsRepeat { highest: Revision, needed: i64 },
    #[display(
        "If the cluster was already restored or recovered since this backup, fencing revisions \
         will repeat. In that case, restore every board with the same `--bump-revision N`, where \
         N is above every revision that clients have seen"
    )]
    RevisionsMayRepeat,
    #[display(
        "This board's date is not confirmed. If it is wrong, and the cluster was restored or \
         recovered since the backup, fencing revisions can go back. In that case, set the date \
         and restore again"
    )]
    UnconfirmedDate,
    #[display(
        "These access tokens are left out, because they may have been revoked and created again \
         since the backup: {}\nIf they were not, restore with `--accesses NAMES`, and name every \
         token to keep",
        _0.join(", ")
    )]
    DoubtfulTokens(Vec<String>),
}
