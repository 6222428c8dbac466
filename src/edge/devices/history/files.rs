//! The history files. There is one file per UTC day, such as `past/2026-12-24`, with one JSON array
//! per line:
//!
//! ```text
//!   [1766600100,"temperature",21.6,20.9,22]     15 minutes of a sensor: last, lowest and highest value
//!   [1766600160,"lamp","on","phone"]            a state change and its cause
//! ```
//!
//! The lowest and highest value are omitted if both equal the last value. Readers skip invalid
//! lines, because a power cut may truncate the last line or fill it with zeros.
//!
//! Each write starts with an empty line. If the clock is not confirmed, a header follows, so that
//! the entries up to the next empty line can be moved when the clock is corrected:
//!
//! ```text
//!   {"boot":"9f86d081884c7d65","booted_at_s":1766590000}
//! ```
//!
//! Moved entries stay in their file, which makes the correction atomic. So a file's name does not
//! always tell the age of its entries.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use solder_base::logging;
use solder_base::system::write_atomic;
use solder_node::clock;

use super::buffer::{HistoryEntry, HistoryEvent};
use super::{DeviceHistory, Sample, StateChange};

/// One week, plus today.
const DAYS_MAX: usize = 8;

/// Enough for eight days of twenty devices. With more devices, fewer days are kept.
const BYTES_MAX: u64 = 8 * 96 * 1024;

/// The state of the clock that dated some entries.
#[derive(Serialize, Deserialize)]
pub(super) struct ClockHeader {
    boot: String,
    booted_at_s: u64,
}

impl ClockHeader {
    pub(super) fn current() -> ClockHeader {
        ClockHeader { boot: clock::boot_id().to_owned(), booted_at_s: clock::booted_at_s() }
    }

    fn parse(line: &str) -> Option<ClockHeader> {
        if line.starts_with('{') { serde_json::from_str(line).ok() } else { None }
    }

    fn line(&self) -> String {
        serde_json::to_string(self).expect("a header serializes") + "\n"
    }

    /// How far the clock has been set forward since `earlier`, if it has been set in the same boot.
    fn step_since_s(&self, earlier: &ClockHeader) -> Option<i64> {
        let has_stepped =
            self.boot == earlier.boot && clock::is_step(earlier.booted_at_s, self.booted_at_s);
        has_stepped.then_some(self.booted_at_s.wrapping_sub(earlier.booted_at_s) as i64)
    }
}

/// Appends entries whose times are final.
pub(super) fn append(folder: &Path, points: &[HistoryEntry]) -> io::Result<()> {
    append_with_header(folder, points, None)
}

pub(super) fn append_with_header(
    folder: &Path,
    points: &[HistoryEntry],
    header: Option<&ClockHeader>,
) -> io::Result<()> {
    let header = header.map(ClockHeader::line).unwrap_or_default();
    let mut days: BTreeMap<String, String> = BTreeMap::new();
    for point in points {
        let Ok(at_s) = u64::try_from(point.at_s) else { continue };
        days.entry(logging::format_utc(at_s).chars().take(10).collect())
            .or_default()
            .push_str(&line(point));
    }
    if days.is_empty() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let written: Vec<String> = days.keys().cloned().collect();
    for (day, text) in days {
        let mut file =
            OpenOptions::new().append(true).create(true).mode(0o600).open(folder.join(day))?;
        // Start a new line, because the previous line may be truncated. Then add the empty line.
        file.write_all(format!("\n\n{header}{text}").as_bytes())?;
    }
    prune(folder, &written)
}

/// Moves the entries that were dated earlier in this boot, before the clock was corrected.
pub(super) fn correct_times(folder: &Path, current: &ClockHeader) -> io::Result<()> {
    if !folder.exists() {
        return Ok(());
    }

    // One unreadable file must not keep the others from being corrected.
    let mut result = Ok(());
    for day in days(folder)?.into_keys() {
        result = result.and(correct_file(&folder.join(day), current));
    }
    result
}

fn correct_file(path: &Path, current: &ClockHeader) -> io::Result<()> {
    let mut step_s = None;
    rewrite(path, |text| {
        if text.trim().is_empty() {
            step_s = None;
        } else if let Some(header) = ClockHeader::parse(text) {
            step_s = current.step_since_s(&header);
            return step_s.map(|_| current.line());
        }

        let step_s = step_s?;
        let entry = point(text.as_bytes())?;
        Some(line(&HistoryEntry { at_s: entry.at_s.saturating_add(step_s), ..entry }))
    })
}

/// Replaces each line for which `edit` returns a text. Writes the file only if it changes.
fn rewrite(path: &Path, mut edit: impl FnMut(&str) -> Option<String>) -> io::Result<()> {
    let bytes = fs::read(path)?;
    let old = String::from_utf8_lossy(&bytes);

    let mut new = String::with_capacity(old.len());
    for text in old.split_inclusive('\n') {
        new.push_str(edit(text).as_deref().unwrap_or(text));
    }
    if new == old { Ok(()) } else { write_atomic(path, &new) }
}

/// Returns the names and sizes of the history files, oldest first. Ignores all other files.
fn days(folder: &Path) -> io::Result<BTreeMap<String, u64>> {
    let mut days = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_day =
            name.len() == 10 && name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
        if is_day {
            days.insert(name, entry.metadata()?.len());
        }
    }
    Ok(days)
}

/// Deletes the files with the oldest entries until both limits hold. The files in `written` stay,
/// because they look oldest if the clock is behind.
fn prune(folder: &Path, written: &[String]) -> io::Result<()> {
    let mut sizes = days(folder)?;
    let fits = |sizes: &BTreeMap<String, u64>| {
        sizes.len() <= DAYS_MAX && sizes.values().sum::<u64>() <= BYTES_MAX
    };
    if fits(&sizes) {
        return Ok(());
    }

    let mut candidates: Vec<String> =
        sizes.keys().filter(|day| !written.contains(day)).cloned().collect();
    candidates.sort_by_cached_key(|day| {
        let text = fs::read(folder.join(day)).unwrap_or_default();
        text.rsplit(|byte| *byte == b'\n').find_map(point).map(|entry| entry.at_s)
    });
    for day in candidates {
        if fits(&sizes) {
            break;
        }
        fs::remove_file(folder.join(&day))?;
        sizes.remove(&day);
    }
    Ok(())
}

/// Reads the history of one device. Skips unreadable files, because a partial history is better
/// than none.
pub(super) fn read(folder: &Path, device: &str) -> DeviceHistory {
    let mut history = DeviceHistory::default();
    for day in days(folder).unwrap_or_default().into_keys() {
        let text = fs::read(folder.join(day)).unwrap_or_default();
        let points = text.split(|byte| *byte == b'\n').filter_map(point);
        for point in points.filter(|point| point.device == device) {
            history.add(point.at_s, point.event);
        }
    }
    // The clock may have been set back.
    history.samples.sort_by_key(|(at, _)| *at);
    history.changes.sort_by_key(|(at, _)| *at);
    history
}

pub(super) fn rename(folder: &Path, names: &BTreeMap<String, String>) -> io::Result<()> {
    if names.is_empty() || !folder.exists() {
        return Ok(());
    }
    for day in days(folder)?.into_keys() {
        let path = folder.join(day);
        let bytes = fs::read(&path)?;
        if !bytes
            .split(|byte| *byte == b'\n')
            .filter_map(point)
            .any(|entry| names.contains_key(&entry.device))
        {
            continue;
        }

        rewrite(&path, |text| {
            let entry = point(text.as_bytes())?;
            match names.get(&entry.device) {
                Some(new) => Some(line(&HistoryEntry { device: new.clone(), ..entry })),
                // Drop old entries under the new name, because they belong to a different device.
                None => names.values().any(|new| *new == entry.device).then(String::new),
            }
        })?;
    }
    Ok(())
}

fn line(HistoryEntry { at_s, device, event }: &HistoryEntry) -> String {
    let line = match event {
        HistoryEvent::Change(change) => json!([at_s, device, change.state, change.by]),
        HistoryEvent::Sample(Sample { last, low, high }) if last == low && last == high => {
            json!([at_s, device, last])
        }
        HistoryEvent::Sample(Sample { last, low, high }) => json!([at_s, device, last, low, high]),
    };
    format!("{line}\n")
}

/// Parses one line. It is a sample if its third element is a number, and otherwise a state change.
fn point(line: &[u8]) -> Option<HistoryEntry> {
    let line: Vec<Value> = serde_json::from_slice(line).ok()?;
    let text = |index: usize| line.get(index)?.as_str().map(str::to_owned);
    let number = |index: usize| line.get(index)?.as_f64();
    let or_last = |index: usize| number(index).or(number(2));
    let (at_s, device) = (line.first()?.as_i64()?, text(1)?);
    let event = match number(2) {
        Some(last) => HistoryEvent::Sample(Sample { last, low: or_last(3)?, high: or_last(4)? }),
        None => HistoryEvent::Change(StateChange { state: text(2)?, by: text(3)? }),
    };
    Some(HistoryEntry { at_s, device, event })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: i64 = 86_400;

    fn measured(at_s: i64, device: &str, last: f64) -> HistoryEntry {
        HistoryEntry {
            at_s,
            device: device.into(),
            event: HistoryEvent::Sample(Sample { last, low: last - 1.0, high: last }),
        }
    }

    fn changed(at_s: i64, device: &str, by: &str) -> HistoryEntry {
        let event = HistoryEvent::Change(StateChange { state: "on".into(), by: by.into() });
        HistoryEntry { at_s, device: device.into(), event }
    }

    #[test]
    fn what_is_written_is_read_without_what_was_cut() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path().join("past");
        assert_eq!(read(&folder, "lamp"), DeviceHistory::default());
        append(&folder, &[]).expect("nothing to write");
        assert!(!folder.exists());
        append(
            &folder,
            &[
                changed(1_766_600_160, "lamp", "Anna's \"phone\""),
                measured(1_766_600_100, "t", 21.6),
            ],
        )
        .expect("room");
        let path = folder.join("2025-12-24");
        let mut text = fs::read(&path).expect("the day");
        text.extend_from_slice(b"[1766600200,\"lamp\",\"o\0\0\0");
        fs::write(&path, text).expect("room");
        append(&folder, &[changed(1_766_600_300, "lamp", "")]).expect("room");
        let history = read(&folder, "lamp");
        let causes: Vec<(i64, &str)> =
            history.changes.iter().map(|(at, change)| (*at, &*change.by)).collect();
        assert_eq!(causes, [(1_766_600_160, "Anna's \"phone\""), (1_766_600_300, "")]);
        let expected = Sample { last: 21.6, low: 20.6, high: 21.6 };
        assert_eq!(read(&folder, "t").samples, [(1_766_600_100, expected)]);
    }

    #[test]
    fn old_days_go() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        for day in 0..10 {
            append(dir.path(), &[changed(20_000 * DAY_S + day * DAY_S, "lamp", "")]).expect("room");
        }
        assert_eq!(days(dir.path()).expect("readable").len(), DAYS_MAX);
        let first = read(dir.path(), "lamp").changes[0].0;
        assert_eq!(first, 20_002 * DAY_S);
        // With many devices, fewer days are kept. The newest day is always kept.
        let many = |day: i64| {
            (0..9000)
                .map(|i| changed(20_020 * DAY_S + day * DAY_S + i, "fan", "x"))
                .collect::<Vec<_>>()
        };
        for day in 0..4 {
            append(dir.path(), &many(day)).expect("room");
        }
        let sizes = days(dir.path()).expect("readable");
        assert!(sizes.len() == 3 && sizes.values().sum::<u64>() < BYTES_MAX, "{sizes:?}");
    }

    #[test]
    fn the_past_follows_a_new_name() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let names = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(old, new)| ((*old).into(), (*new).into())).collect()
        };
        rename(&dir.path().join("none"), &names(&[("a", "b")])).expect("there is nothing");
        append(
            dir.path(),
            &[changed(1, "lamp", "1"), changed(2, "fan", "2"), changed(3, "light", "3")],
        )
        .expect("room");
        rename(dir.path(), &names(&[("lamp", "light")])).expect("room");
        let causes = |device: &str| {
            read(dir.path(), device)
                .changes
                .into_iter()
                .map(|(_, change)| change.by)
                .collect::<Vec<_>>()
        };
        assert_eq!((causes("light"), causes("fan")), (vec!["1".to_owned()], vec!["2".to_owned()]));
        assert!(causes("lamp").is_empty());
    }
}
