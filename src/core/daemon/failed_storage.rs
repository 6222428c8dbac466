//! Keeps the server running after a [`StorageFailure`], and decides when it ends.
//!
//! Only a restart opens the storage again, but a restart interrupts the devices. So the process
//! exits only if the disk accepts writes, and a service manager will start it again.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use async_io::Timer;
use futures_lite::future;
use solder_base::blocking::unblock;
use solder_base::system::write_atomic;
use solder_base::types::scaled_timeout;
use solder_config::{Dialect, Settings, member_options};
use solder_datadir::board::{self, OpenError, record, storage_failure};
use solder_engine::FatalError;
use solder_engine::storage::failure::{FailureKind, StorageFailure};
use solder_event_loop::OpenedMember;
use solder_member::{Member, open_without_storage};
use solder_peer::TlsIdentity;

use super::error::ServeError;
use super::notify;
use super::reload::CurrentSettings;

const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// A failure that the probe does not show may recur at each start. A board with devices then runs
/// for this long, so that its outputs do not count the restarts as a loop.
const RUN_TIME_MIN: Duration = Duration::from_mins(15);

/// Opens the member without its storage, if that is what has caused `error`.
pub(super) fn open(settings: &Settings, error: ServeError) -> Result<OpenedMember, ServeError> {
    let failure = match &error {
        ServeError::Open(error) => storage_failure::of_open_error(error),
        ServeError::Identity(error) => storage_failure::of_key_error(error),
        _ => None,
    };
    let Some(failure) = failure.filter(|failure| keeps_running(settings, failure.kind)) else {
        return Err(error);
    };

    // An operator is waiting for the result of --force-new-cluster.
    let options = member_options(settings);
    if options.recovery.force_new_cluster && !options.recovery.is_force_persistent {
        return Err(error);
    }

    // Only remote clients need these files.
    let keys = TlsIdentity::open(&board::tls_dir(&settings.data_dir)).ok().flatten();

    match open_without_storage(options, failure) {
        Ok(opened) => Ok(opened.with_board_tls(keys.filter(TlsIdentity::has_certificate))),
        Err(in_use @ OpenError::InUse { .. }) => Err(in_use.into()),
        Err(other) => {
            log::debug!("cannot run without the storage: {other}");
            Err(error)
        }
    }
}

/// Without devices, a server keeps running only to report its status. etcd's units expect an exit
/// instead, and `needs_operator` reports an unusable file.
fn keeps_running(settings: &Settings, kind: FailureKind) -> bool {
    settings.has_devices()
        || (settings.dialect == Dialect::Solder && kind != FailureKind::UnusableFile)
}

/// Returns an error once the storage has failed and the process should exit.
pub(super) async fn wait_for_exit(
    member: Member,
    settings: CurrentSettings,
) -> Result<(), FatalError> {
    let started_at = Instant::now();
    let StorageFailure { kind, problem, fix } = member.health().wait_for_storage_failure().await;
    let settings = settings.get();
    if !keeps_running(&settings, kind) {
        return Err(FatalError::temporary(format!("{problem}. To fix this, {fix}")));
    }
    if kind != FailureKind::Disk || !notify::has_service_manager() {
        return future::pending().await;
    }

    if settings.has_devices() && accepts_writes(&settings.data_dir).await {
        Timer::at(started_at + RUN_TIME_MIN).await;
    }
    loop {
        Timer::after(scaled_timeout(PROBE_INTERVAL)).await;
        if accepts_writes(&settings.data_dir).await {
            let message = format!("{problem}. The disk accepts writes now, so Solder restarts");
            return Err(FatalError::temporary(message));
        }
    }
}

async fn accepts_writes(data_dir: &Path) -> bool {
    let data_dir = data_dir.to_owned();
    unblock(move || write_probe(&data_dir)).await.is_ok()
}

fn write_probe(data_dir: &Path) -> io::Result<()> {
    let path = record::create_dir(data_dir)?.join("disk-probe");
    write_atomic(&path, "Solder writes this file to test the disk.\n")?;
    fs::remove_file(path)
}
