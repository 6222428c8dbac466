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
    let fix = "add `board = \"auto\"` at the top of /etc/solder/solder.toml, run \
               `sudo solder check-config`, and restart Solder. If the database is large, first \
               shrink it with `solder compaction` and `solder defrag`, or set \
               `quota-backend-bytes`. To keep the defaults, set `board = \"none\"`";
    Some(NO_PROFILE.with(details, fix))
}
