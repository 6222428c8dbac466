//! Decides when this board's files are written: [`StateFiles`], the [`GuardFile`] and the
//! [`RestartRecord`]. [`PendingReplies`] holds the reply to a command until its state is durable.

mod guard_file;
mod replies;
mod restart_record;
mod state_files;

pub(super) use self::guard_file::GuardFile;
pub(super) use self::replies::{PendingReplies, unsaved_reply};
pub(super) use self::restart_record::RestartRecord;
pub(super) use self::state_files::StateFiles;
