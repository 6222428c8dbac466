//! Warns about a board that was set up from an SD card and could not be given its board profile.
//!
//! A profile is a set of defaults for a kind of board, which the `board` setting selects.

use std::fs;

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::NO_PROFILE;
use solder_config::Settings;

use super::notify;

/// `packaging/import` writes the reason to this file.
const REASON_FILE: &str = "/etc/solder/no-profile";

pub(super) fn warning(settings: &Settings) -> Option<Condition> {
    if settings.board.is_explicit || !notify::has_service_manager() {
        return None;
    }

    let reason = fs::read_to_string(REASON_FILE).ok()?;
    let details = format!(
        "this board has no board profile and uses defaults for a large server, because {}",
        reason.trim()
    );
    Some(NO_PROFILE.report(details))
}
