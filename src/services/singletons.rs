//! The keys in which singletons report their state, and the summary that `solder status` shows.
//!
//! A *singleton* is a systemd unit that runs on one board at a time: the *holder* of its lock.
//!
//! ```text
//!   singleton/UNIT/LEASE          the lock's queue, in which the oldest key is the holder's.
//!                                 The value is the board's name, or empty before version 0.3
//!   singleton/.holders/UNIT       `SingletonHolder` as JSON, on the lock's lease
//!   singleton/.boards/UNIT/BOARD  the board's last error, if any. The key has no lease, so a
//!                                 singleton that runs nowhere is still known
//! ```

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, Error, KeyRange};
use solder_cluster::member::Cluster;

const PREFIX: &str = "singleton/";
const HOLDERS: &str = ".holders";
const BOARDS: &str = ".boards";

/// Any client can write these keys, so errors are truncated before they are shown.
const TEXT_CHARS_MAX: usize = 500;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct SingletonState {
    pub unit: String,
    /// `None` if no board holds the lock, or if the holder is too old to report its name.
    pub holder: Option<String>,
    pub is_running: bool,
    /// The members that can run the unit, each with its last error or an empty string.
    pub boards: BTreeMap<String, String>,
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

impl SingletonKeys<'_> {
    pub fn lock(self) -> String {
        format!("{PREFIX}{}", self.unit)
    }

    pub fn holder(self) -> Bytes {
        format!("{PREFIX}{HOLDERS}/{}", self.unit).into_bytes().into()
    }

    pub fn board(self, board: &str) -> Bytes {
        format!("{PREFIX}{BOARDS}/{}/{board}", self.unit).into_bytes().into()
    }
}

/// Lists the singletons in this board's copy of the store, sorted by unit.
pub async fn singletons(cluster: &Cluster) -> Result<Vec<SingletonState>, Error> {
    let (rows, _) = cluster.read_local(KeyRange::prefix(PREFIX.as_bytes())).await?;

    // A new board accepts writes before it has published its name to the cluster.
    let mut members: BTreeSet<String> = cluster.named_members().into_values().collect();
    members.insert(cluster.name());

    let mut oldest_first = BTreeMap::new();
    for row in &rows {
        oldest_first.insert((row.create, &row.key[..]), &row.value[..]);
    }
    let pairs = oldest_first.into_iter().map(|((_, key), value)| (key, value));
    Ok(summarize(pairs, &members))
}

/// The values of one singleton's keys.
#[derive(Default)]
struct Reports {
    first_in_queue: Option<String>,
    holder: Option<SingletonHolder>,
    boards: BTreeMap<String, String>,
}

/// `pairs` has the keys and values in the order of their creation.
fn summarize<'a>(
    pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    members: &BTreeSet<String>,
) -> Vec<SingletonState> {
    let mut units: BTreeMap<&str, Reports> = BTreeMap::new();

    for (key, value) in pairs {
        let Ok(key) = str::from_utf8(key) else { continue };
        let segments: Vec<&str> = key.splitn(4, '/').skip(1).collect();
        let text = String::from_utf8_lossy(value).chars().take(TEXT_CHARS_MAX).collect();

        match segments[..] {
            [BOARDS, unit, board] if members.contains(board) => {
                units.entry(unit).or_default().boards.insert(board.to_owned(), text);
            }
            [HOLDERS, unit] => {
                if let Ok(holder) = serde_json::from_slice(value) {
                    units.entry(unit).or_default().holder = Some(holder);
                }
            }
            [unit, _lease] if unit.ends_with(".service") => {
                units.entry(unit).or_default().first_in_queue.get_or_insert(text);
            }
            _ => {}
        }
    }

    units.into_iter().map(|(unit, reports)| reports.into_state(unit)).collect()
}

impl Reports {
    fn into_state(self, unit: &str) -> SingletonState {
        let mut state =
            SingletonState { unit: unit.to_owned(), boards: self.boards, ..Default::default() };

        if let Some(holder) = self.holder {
            state.is_running = holder.is_running;
            state.holder = Some(holder.board);
        } else if let Some(board) = self.first_in_queue {
            // A board that can report is still starting the unit. For an old version, or a user
            // who may write only the lock, the lock is the only evidence.
            state.is_running = !state.boards.contains_key(&board);
            state.holder = Some(board).filter(|board| !board.is_empty());
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALL_FAILED: (&str, &str) = ("singleton/.boards/web.service/hall", "it failed");

    fn states(pairs: &[(&str, &str)]) -> Vec<SingletonState> {
        let pairs = pairs.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes()));
        summarize(pairs, &BTreeSet::from(["hall".to_owned()]))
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
    fn an_old_holder_counts_as_running() {
        let old_holder = ("singleton/web.service/2f", "");
        let standby = ("singleton/web.service/1f", "hall");

        let state = &states(&[HALL_FAILED, old_holder, standby])[0];

        assert!(state.is_running);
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
