//! Reads the keys that the controller needs, and starts a watch at the same revision.
//!
//! The controller needs the keys of this board's devices, and the reports of the other boards'
//! devices that switch them. A [`BoardList`] also identifies its author.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::logging::RateLimit;
use solder_base::types::{Backoff, Bytes, Error, KeyRange, scaled_timeout};
use solder_client::rpc::conditions::DEVICES_NOT_RUNNING;
use solder_device_logic::controller::{is_relevant, remote_inputs_of};
use solder_device_logic::{BoardList, DeviceName, KeyPart, KeyRow};
use solder_member::{Cluster, StartedMember};

use super::deleted_outputs::DeletedOutputs;
use super::ended_tokens;
use super::key_migration::KeyMigration;
use super::key_reader::{KeyReader, KeyWatch, key_row};

/// Failures are normal during an election, or while a board copies the store. They are logged once
/// they last this long.
const WARN_AFTER: Duration = Duration::from_secs(30);

const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);

/// The keys at one revision, and a watch for all later changes.
pub(super) struct KeySnapshot {
    pub(super) rows: Vec<KeyRow>,
    pub(super) watch: KeyWatch,
}

/// Reads a snapshot. Retries until it succeeds. `known` has the keys and mod revisions of the
/// limits and rules that this board has read earlier. `is_startup`: this is its first snapshot.
pub(super) async fn snapshot(
    cluster: Cluster,
    migration: KeyMigration,
    deleted: DeletedOutputs,
    known: Vec<(Bytes, i64)>,
    is_startup: bool,
) -> KeySnapshot {
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    let mut warnings =
        RateLimit::backing_off().not_before(Instant::now() + scaled_timeout(WARN_AFTER));

    loop {
        // Wait until this board receives the cluster's changes.
        cluster.wait_current(true).await;
        let was_stuck = migration.is_stuck();
        let error = match read_valid(&cluster, &migration, &deleted, &known, is_startup).await {
            Ok(snapshot) => {
                cluster.clear(DEVICES_NOT_RUNNING);
                return snapshot;
            }
            Err(error) => error,
        };

        // A rename is stuck if it moves a limit and is too large for one transaction. That does not
        // resolve itself, so its first warning is not delayed.
        let became_stuck = migration.is_stuck() && !was_stuck;
        let warning_permit = warnings.try_acquire_for(error.clone(), Instant::now());
        if warning_permit.is_some() || became_stuck {
            let details = format!(
                "remote commands and wires do not work, because Solder cannot read their keys: \
                 {error}"
            );
            let fix = if migration.is_stuck() {
                "undo the rename of this board or its devices. Their keys include a limit, and are \
                 too many or too long to move"
            } else {
                DEVICES_NOT_RUNNING.fix()
            };
            cluster.warn(DEVICES_NOT_RUNNING.with(details, fix));
        }

        Timer::after(backoff.next_pause()).await;
    }
}

/// Like `read`, but withdraws the commands and rules of access tokens that have ended.
async fn read_valid(
    cluster: &Cluster,
    migration: &KeyMigration,
    deleted: &DeletedOutputs,
    known: &[(Bytes, i64)],
    is_startup: bool,
) -> Result<KeySnapshot, Error> {
    loop {
        let mut snapshot = read(cluster, migration, deleted, known).await?;

        let mut is_outdated = false;
        for command in ended_tokens::find_commands(cluster, &snapshot.rows, is_startup) {
            is_outdated |= command.withdraw(cluster).await;
            // A store that rejects the withdrawal must not keep rules and limits from working.
            command.remove_from(&mut snapshot.rows);
        }
        if !is_outdated {
            // The snapshot lacks these rules in any case.
            if let Err(error) = ended_tokens::delete_rules_of_ended_tokens(cluster).await {
                log::debug!("cannot delete the rules of a token that has ended: {error}");
            }
            return Ok(snapshot);
        }
    }
}

/// Reads this board's keys at the latest revision, and at the same revision the reports of the
/// other boards' devices that its automations read. First, the rules of deleted outputs are paused,
/// and the keys of renamed devices are moved.
async fn read(
    cluster: &Cluster,
    migration: &KeyMigration,
    deleted: &DeletedOutputs,
    known: &[(Bytes, i64)],
) -> Result<KeySnapshot, Error> {
    // Until this member is listed as started, other boards would take its reports for reports from
    // a backup (see `has_orphaned_reports`).
    cluster.wait_listed_as_started().await;
    match deleted.pause_in_cluster().await {
        // A store that rejects writes must not keep the other outputs from working.
        Err(_) if cluster.alarm().is_some() => {}
        result => result?,
    }
    migration.finish(cluster).await?;
    cluster.read_barrier().await?;

    let board = cluster.name();
    let mut reader = KeyReader::for_devices(cluster, migration.device_names());
    let records = reader.read_all(|key| is_relevant(&board, key)).await?;
    let mut rows: Vec<KeyRow> = records.into_iter().map(key_row).collect();
    deleted.pause_in(&mut rows);

    // A key that a damaged store hides looks like a key that someone has deleted.
    let revisions: BTreeMap<_, _> = rows.iter().map(|row| (&row.key, row.rev.main.0)).collect();
    let is_present = |(key, revision): &(Bytes, i64)| revisions.get(key) >= Some(revision);
    if !known.iter().all(is_present) {
        cluster.verify_store().await?;
    }

    let inputs = Vec::from_iter(remote_inputs_of(&board, &rows));
    for of_board in inputs.chunk_by(|input, next| input.board == next.board) {
        rows.extend(read_inputs(cluster, of_board, &mut reader).await?);
    }

    let watch = reader.watch()?;
    Ok(KeySnapshot { rows, watch })
}

/// Reads the keys that give these devices of one other board their values.
async fn read_inputs(
    cluster: &Cluster,
    inputs: &[DeviceName],
    reader: &mut KeyReader,
) -> Result<Vec<KeyRow>, Error> {
    let board = &inputs[0].board;
    let mut records = reader.read(KeyRange::single(BoardList::key(board)), |_| true).await?;
    let list = records.first().and_then(|record| BoardList::parse(&record.value));

    // `saved` is needed in any case, because a board that returns rewrites only the other keys.
    let mut parts = vec![KeyPart::Saved];
    if list.is_some_and(|list| has_orphaned_reports(cluster, board, &list)) {
        records.clear();
    } else {
        parts.push(KeyPart::Info);
    }

    for input in inputs {
        for part in &parts {
            records.extend(reader.read(KeyRange::single(input.key(part)), |_| true).await?);
        }
    }
    Ok(records.into_iter().map(key_row).collect())
}

/// Returns whether no current member wrote the reports of `board`. A restore brings back the
/// reports of all boards until their leases expire, and those old readings must not switch an
/// output.
fn has_orphaned_reports(cluster: &Cluster, board: &str, list: &BoardList) -> bool {
    !cluster.started_members().iter().any(|member| is_author(member, board, list))
}

/// Returns whether `member` wrote the list of `board`. An incarnation is the random ID of a data
/// directory. Both IDs in the list are optional.
fn is_author(member: &StartedMember, board: &str, list: &BoardList) -> bool {
    if !list.incarnation.is_empty() {
        list.incarnation == format!("{:x}", member.incarnation)
    } else if !list.member.is_empty() {
        list.member == member.id.to_string()
    } else {
        member.name == board
    }
}
