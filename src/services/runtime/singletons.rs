//! The keys in which singletons report their state, and the summary that `solder status` shows.
//!
//! A *singleton* is a systemd unit that runs on one board at a time: the *holder* of its lock.
//!
//! ```text
//!   singleton/UNIT/LEASE          the lock's queue, in which the oldest key is the holder's.
//!                                 The value is the board's name
//!   singleton/.holders/UNIT       `SingletonHolder` as JSON, on the lock's lease
//!   singleton/.boards/UNIT/BOARD  the board's last error, if any. The key has no lease, so a
//!                                 singleton that runs nowhere is still known
//! ```
//!
//! A drained board stays in the queue, so that it can run the unit if no other board can. It learns
//! from the summary when to give up the lock.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use solder_base::types::reserved::DRAINS_PREFIX;
use solder_base::types::{Bytes, Error, KeyRange, NodeId, Revision};
use solder_member::Cluster;
use solder_mvcc::store::{RecordRef, RevRecord};

use crate::drain::DrainTarget;
use crate::{Instance, InstanceId, SERVICES_PREFIX, dns_label, validate_name};

/// A drop-in keeps a unit from starting without its lock. It is in /etc, so that it also applies
/// during boot and while the singleton is stopped.
pub const UNITS_DIR: &str = "/etc/systemd/system";
pub const SINGLETON_DROP_IN: &str = "zz-solder-singleton.conf";

const PREFIX: &str = "singleton/";
const HOLDERS: &str = ".holders";
const BOARDS: &str = ".boards";

/// Any client can write these keys, so errors are truncated before they are shown.
const TEXT_CHARS_MAX: usize = 500;

/// The most singletons that one board announces by multicast DNS.
const ANNOUNCED_MAX: usize = 50;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct SingletonState {
    pub unit: String,
    /// `None` if no board holds the lock.
    pub holder: Option<String>,
    /// The unit is known to run.
    pub is_running: bool,
    /// This board does not receive the cluster's changes, so `holder` is only the last known holder.
    /// The unit may have stopped, or may run on a board that still has a quorum.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unknown: bool,
    /// The members that can run the unit, each with its last error or an empty string.
    pub boards: BTreeMap<String, String>,
    /// The boards on which the singleton is drained, alone or with the whole board.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub drained: BTreeSet<String>,
    /// A board that is not drained waits for the lock.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_standby: bool,
    /// The holder is drained, and must give up the lock.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_moving: bool,
}

impl SingletonState {
    pub fn keys(&self) -> SingletonKeys<'_> {
        SingletonKeys { unit: &self.unit }
    }

    /// The state in the words of `solder status`.
    pub fn describe(&self) -> String {
        match &self.holder {
            Some(holder) if self.is_unknown => format!("unknown, last held by {holder}"),
            Some(holder) if self.is_running => format!("running on {holder}"),
            None if self.is_unknown => "unknown".to_owned(),
            _ => "not running".to_owned(),
        }
    }

    pub fn is_held_by(&self, board: &str) -> bool {
        self.holder.as_deref() == Some(board)
    }

    /// Returns whether `word` is the unit's name, the service's name or the instance's ID.
    pub fn is_named(&self, word: &str) -> bool {
        let name = word.strip_suffix(".singleton").or_else(|| word.strip_suffix(".service"));
        dns_label(name.unwrap_or(word)) == dns_label(self.keys().name())
    }
}

/// What the holder reports once its unit has started.
#[derive(Deserialize, Serialize)]
pub struct SingletonHolder {
    pub board: String,
    pub is_running: bool,
}

/// Builds the keys of one singleton.
#[derive(Clone, Copy)]
pub struct SingletonKeys<'a> {
    pub unit: &'a str,
}

impl<'a> SingletonKeys<'a> {
    /// The unit without its suffix.
    pub fn name(self) -> &'a str {
        self.unit.trim_suffix(".service")
    }

    /// The instance that the holder publishes. `None` if no service can have the unit's name.
    pub fn instance(self) -> Option<InstanceId> {
        let service = validate_name(&dns_label(self.name())).ok()?;
        Some(InstanceId { service, id: format!("{}.singleton", self.name()) })
    }

    pub fn lock(self) -> String {
        format!("{PREFIX}{}", self.unit)
    }

    /// The prefixes of all keys that the singleton writes.
    pub fn written_prefixes(self) -> Vec<String> {
        let unit = self.unit;
        let mut prefixes = vec![
            format!("{}/", self.lock()),
            format!("{PREFIX}{HOLDERS}/{unit}"),
            format!("{PREFIX}{BOARDS}/{unit}/"),
        ];
        prefixes.extend(self.instance().map(|id| format!("{SERVICES_PREFIX}{}/", id.service)));
        prefixes
    }

    pub fn holder(self) -> Bytes {
        format!("{PREFIX}{HOLDERS}/{}", self.unit).into_bytes().into()
    }

    pub fn boards(self) -> KeyRange {
        KeyRange::prefix(&self.board(""))
    }

    pub fn board(self, board: &str) -> Bytes {
        format!("{PREFIX}{BOARDS}/{}/{board}", self.unit).into_bytes().into()
    }
}

/// Lists the singletons in this board's copy of the store, sorted by unit.
pub async fn singletons(cluster: &Cluster) -> Result<Vec<SingletonState>, Error> {
    let (mut rows, _) = cluster.read_local(KeyRange::prefix(PREFIX.as_bytes())).await?;
    rows.sort_by_key(|row| row.create);

    let members: Members =
        cluster.named_members().into_iter().map(|(id, name)| (name, id)).collect();

    let keys = rows.iter().map(|row| (&row.key[..], &row.value[..], row.create));
    let units = collect_reports(keys, &members);
    if units.is_empty() {
        return Ok(Vec::new());
    }

    let drains = read_drains(cluster).await?;
    let mut states = summarize(units, &members, &drains);

    // The holder's keys do not expire in a copy of the store that receives no changes.
    if !cluster.is_current() {
        for state in &mut states {
            state.is_running = false;
            state.is_unknown = true;
        }
    }
    Ok(states)
}

/// Lists the singletons that `board` can run.
pub async fn singletons_on(cluster: &Cluster, board: &str) -> Result<Vec<SingletonState>, Error> {
    let mut all = singletons(cluster).await?;
    all.retain(|singleton| singleton.boards.contains_key(board));
    Ok(all)
}

/// Returns what to drain if `id` is the instance of a singleton that `board` can run. Only the
/// holder's instance is in the catalog.
pub(super) async fn singleton_drain_target(
    cluster: &Cluster,
    board: &str,
    id: Option<&str>,
) -> Result<Option<DrainTarget>, Error> {
    let Some(id) = id else { return Ok(None) };
    let singletons = singletons_on(cluster, board).await?;
    let mut instances = singletons.iter().filter_map(|singleton| singleton.keys().instance());
    if !instances.any(|instance| instance.id == id) {
        return Ok(None);
    }

    let member = cluster.named_members().into_iter().find(|(_, name)| name == board);
    Ok(member.map(|(member, _)| DrainTarget::instance(member, id)))
}

/// Returns the healthy instances of the singletons that this board holds.
pub(super) async fn running_here(cluster: &Cluster) -> Result<Vec<(InstanceId, Instance)>, Error> {
    let prefix = format!("{PREFIX}{HOLDERS}/");
    let (holders, _) = cluster.read_local(KeyRange::prefix(prefix.as_bytes())).await?;

    let board = cluster.name();
    let own_instance = |row: &RevRecord| {
        let holder: SingletonHolder = serde_json::from_slice(&row.value).ok()?;
        let unit = str::from_utf8(&row.key).ok()?.strip_prefix(&prefix)?;
        SingletonKeys { unit }.instance().filter(|_| holder.board == board)
    };

    let mut running = Vec::new();
    for id in holders.iter().filter_map(own_instance).take(ANNOUNCED_MAX) {
        let (rows, _) = cluster.read_local(KeyRange::single(id.key(&board))).await?;
        if let Some(instance) = rows.first().and_then(|row| Instance::parse(&row.value))
            && instance.healthy
        {
            running.push((id, instance));
        }
    }
    Ok(running)
}

type Members = BTreeMap<String, NodeId>;

/// The revision at which each drain began.
type Drains = BTreeMap<DrainTarget, Revision>;

async fn read_drains(cluster: &Cluster) -> Result<Drains, Error> {
    let mut drains = Drains::new();
    let mut add = |record: RecordRef<'_>| {
        drains.extend(DrainTarget::parse(record.key).map(|target| (target, record.create)));
    };

    cluster.scan(KeyRange::prefix(DRAINS_PREFIX.as_bytes()), Revision(0), &mut add).await?;
    Ok(drains)
}

/// The values of one singleton's keys.
#[derive(Default)]
struct Reports {
    /// Starts with the holder.
    queue: Vec<QueuedBoard>,
    holder: Option<SingletonHolder>,
    boards: BTreeMap<String, String>,
}

struct QueuedBoard {
    name: String,
    since: Revision,
}

/// `keys` has each key with its value and its create revision, oldest first.
fn collect_reports<'a>(
    keys: impl Iterator<Item = (&'a [u8], &'a [u8], Revision)>,
    members: &Members,
) -> BTreeMap<&'a str, Reports> {
    let mut units: BTreeMap<&str, Reports> = BTreeMap::new();

    for (key, value, since) in keys {
        let Ok(key) = str::from_utf8(key) else { continue };
        let segments: Vec<&str> = key.splitn(4, '/').skip(1).collect();
        let text = String::from_utf8_lossy(value).chars().take(TEXT_CHARS_MAX).collect();

        match segments[..] {
            [BOARDS, unit, board] if members.contains_key(board) => {
                units.entry(unit).or_default().boards.insert(board.to_owned(), text);
            }
            [HOLDERS, unit] => {
                if let Ok(holder) = serde_json::from_slice(value) {
                    units.entry(unit).or_default().holder = Some(holder);
                }
            }
            [unit, _lease] if unit.ends_with(".service") => {
                units.entry(unit).or_default().queue.push(QueuedBoard { name: text, since });
            }
            _ => {}
        }
    }
    units
}

fn summarize(
    units: BTreeMap<&str, Reports>,
    members: &Members,
    drains: &Drains,
) -> Vec<SingletonState> {
    let mut states = Vec::new();
    for (unit, reports) in units {
        let id = SingletonKeys { unit }.instance().map(|instance| instance.id);
        let drained_at = |board: &str| {
            let member = *members.get(board)?;
            let own = drains.get(&DrainTarget { member, id: id.clone() });
            own.max(drains.get(&DrainTarget::board(member))).copied()
        };
        states.push(reports.into_state(unit, drained_at));
    }
    states
}

impl Reports {
    fn into_state(
        self,
        unit: &str,
        drained_at: impl Fn(&str) -> Option<Revision>,
    ) -> SingletonState {
        let (holder, is_running) = self.holder();

        let is_drained = |board: &str| drained_at(board).is_some();
        let standbys = || self.queue.iter().skip(1).filter(|board| !is_drained(&board.name));
        let holder_drain = holder.as_deref().and_then(&drained_at);
        let is_moving = holder_drain
            .is_some_and(|drain| standbys().any(|board| self.can_take_over(board, drain)));

        SingletonState {
            unit: unit.to_owned(),
            holder,
            is_running,
            is_unknown: false,
            drained: self.boards.keys().filter(|board| is_drained(board)).cloned().collect(),
            has_standby: standbys().next().is_some(),
            is_moving,
            boards: self.boards,
        }
    }

    /// Returns the holder's name, and whether the unit runs.
    fn holder(&self) -> (Option<String>, bool) {
        match (&self.holder, self.queue.first()) {
            (Some(holder), _) => (Some(holder.board.clone()), holder.is_running),
            // A board that can report is still starting the unit. For a user who may write only the
            // lock, the lock is the only evidence.
            (None, Some(QueuedBoard { name, .. })) if !name.is_empty() => {
                (Some(name.clone()), !self.boards.contains_key(name))
            }
            // The lock is free, or another program holds it.
            (None, _) => (None, false),
        }
    }

    /// A standby that has failed, or cannot report failures, gets one attempt for each drain.
    /// Otherwise a broken standby would interrupt the service each time that it queues again.
    fn can_take_over(&self, standby: &QueuedBoard, drained_at: Revision) -> bool {
        standby.since < drained_at || self.boards.get(&standby.name).is_some_and(String::is_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALL_FAILED: (&str, &str) = ("singleton/.boards/web.service/hall", "it failed");

    /// Writes the keys in this order, in a cluster with the members 1 (hall) and 2 (shed).
    fn states(pairs: &[(&str, &str)]) -> Vec<SingletonState> {
        let members = Members::from([("hall".into(), NodeId(1)), ("shed".into(), NodeId(2))]);
        let keys = (1..)
            .zip(pairs)
            .map(|(at, (key, value))| (key.as_bytes(), value.as_bytes(), Revision(at)));
        let drains = keys.clone().filter_map(|(key, _, at)| Some((DrainTarget::parse(key)?, at)));

        summarize(collect_reports(keys, &members), &members, &drains.collect())
    }

    #[test]
    fn a_drained_holder_moves_only_to_a_board_that_can_take_over() {
        let holder = ("singleton/web.service/1f", "shed");
        let standby = ("singleton/web.service/2f", "hall");
        let hall_works = (HALL_FAILED.0, "");
        let drain = ("/_solder/drains/2", "");

        for (keys, expected) in [
            (&[holder, standby, drain][..], true),
            (&[holder, standby, ("/_solder/drains/2/web.singleton", "")], true),
            (&[holder, standby, ("/_solder/drains/2/db.singleton", "")], false),
            (&[holder, standby, drain, ("/_solder/drains/1", "")], false),
            (&[holder, hall_works, drain], false),
            (&[holder, drain, hall_works, standby], true),
            (&[holder, HALL_FAILED, standby, drain], true),
            (&[holder, drain, HALL_FAILED, standby], false),
        ] {
            assert_eq!(states(keys)[0].is_moving, expected, "{keys:?}");
        }
    }

    #[test]
    fn a_singleton_is_down_until_its_holder_reports_that_it_runs() {
        let lock = ("singleton/web.service/1f", "hall");
        let report = ("singleton/.holders/web.service", r#"{"board":"hall","is_running":true}"#);

        let waiting = &states(&[HALL_FAILED])[0];
        assert!(!waiting.is_running);
        assert_eq!(waiting.boards["hall"], "it failed");

        let starting = &states(&[HALL_FAILED, lock])[0];
        assert!(!starting.is_running);
        assert_eq!(starting.holder.as_deref(), Some("hall"));

        assert!(states(&[HALL_FAILED, lock, report])[0].is_running);
    }

    #[test]
    fn a_singleton_is_down_while_another_program_holds_its_lock() {
        let other_program = ("singleton/web.service/2f", "");
        let standby = ("singleton/web.service/1f", "hall");

        let state = &states(&[HALL_FAILED, other_program, standby])[0];

        assert!(!state.is_running);
        assert_eq!(state.holder, None);
    }

    #[test]
    fn ignores_removed_boards_and_unrelated_keys() {
        let pairs = [
            ("singleton/.boards/web.service/attic", ""),
            ("singleton/.holders/web.service", "{"),
            ("singleton/backup/1f", ""),
            ("singleton/", ""),
        ];

        assert_eq!(states(&pairs), []);
    }
}
