//! Finds out whether the board that made a full backup still runs on another SD card.

use std::time::{Duration, SystemTime};

use solder_base::signal::join_all;
use solder_base::types::MemberRow;
use solder_cluster::member::CaBackup;
use solder_config::Settings;
use solder_peer::{MemberListClient, Tls};

use crate::board_part::BoardPart;
use crate::file::Backup;
use crate::survey::Survey;
use crate::survey::probe::parse_urls;

const TIMEOUT: Duration = Duration::from_secs(3);

/// Changes nothing. Without keys of the cluster, finds the board only at its address in the backup.
pub fn is_running(
    part: &BoardPart,
    settings: &Settings,
    backup: &Backup,
    ca: Option<&CaBackup>,
) -> bool {
    if part.record.is_from(&settings.data_dir) {
        return false;
    }

    let name = &part.record.name;
    backup.cluster.boards.iter().any(|row| row.name == *name && responds(row))
        || Survey::take(settings, backup, None, ca).report.responding_boards.contains(name)
}

/// Another board may have the member's address by now, but not its incarnation.
fn responds(member: &MemberRow) -> bool {
    let Ok(client) = MemberListClient::new(Some(Tls::SelfSigned), SystemTime::now) else {
        return false;
    };

    let urls = parse_urls(&member.peer_urls);
    let requests = urls.iter().map(|url| client.greet_unverified(url, TIMEOUT));
    let greetings = async_io::block_on(join_all(requests));
    greetings.iter().flatten().any(|greeting| greeting.incarnation == member.incarnation)
}
