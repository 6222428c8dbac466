//! The history files. There is one file per UTC day, such as `past/2026-12-24`, with one JSON array
//! per line:
//!
//! ```text
//!   [1766600100,"temperature",21.6,20.9,22]  15 minutes of a sensor: last, lowest, highest value
//!   [1766600160,"lamp","on","phone"]         a state change and its cause
//!   [1766600200,"pump","off","a limit",{"detail":"needs yard/rain off","omitted":12}]
//!   [1766600300,"pump",["off"],"a limit",{"wanted_by":"rule morning"}]                a hold
//! ```
//!
//! The state of a hold is in a list.
//!
//! The lowest and highest value are omitted if both equal the last value. Readers skip invalid
//! lines, because a power cut may truncate the last line or fill it with zeros.
//!
//! Each write starts with an empty line. If neither NTP nor an RTC has confirmed the clock, a
//! header follows, so that the entries up to the next empty line can be moved in time when the
//! clock is corrected:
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
use solder_datadir::clock;

use super::buffer::{HistoryEntry, HistoryEvent};
use super::{DeviceHistory, Sample, StateChange};

/// One week, plus today.
const DAYS_MAX: usize = 8;

/// Enough for eight days of twenty sensors and a flapping output. With more, fewer days are kept.
const BYTES_MAX: u64 = 8 * 192 * 1024;

/// A file is named after its date.
const FILE_NAME_LEN: usize = "2026-12-24".len();

/// The state of the clock that dated some entries.
#[derive(Serialize, Deserialize)]
pub(super) struct ClockHeader {
    /// The ID of the boot in which the entries were dated.
    boot: String,
    /// The Unix time of that boot according to the clock. It changes only when the clock is set.
    booted_at_s: u64,
}

impl ClockHeader {
    pub(super) fn current() -> ClockHeader {
        ClockHeader { boot: clock::boot_id().to_owned(), booted_at_s: clock::booted_at_s() }
    }

    fn parse(line: &str) -> Option<ClockHeader> {
        if line.starts_with('{') { serde_json::from_str(line).ok() } else { None }
    }

    fn encode(&self) -> String {
        serde_json::to_string(self).expect("a header serializes") + "\n"
    }

    /// How far the clock has been set forward (or back, if negative) since `earlier`. `None` unless
    /// it has been set in the same boot.
    fn step_since_s(&self, earlier: &ClockHeader) -> Option<i64> {
        if self.boot != earlier.boot || !clock::is_step(earlier.booted_at_s, self.booted_at_s) {
            return None;
        }
        Some(self.booted_at_s.wrapping_sub(earlier.booted_at_s) as i64)
    }
}

/// Appends entries whose times are final.
pub(super) fn append(dir: &Path, entries: &[HistoryEntry]) -> io::Result<()> {
    append_with_header(dir, entries, None)
}

/// Appends each entry to the file of its day, and then deletes old files.
pub(super) fn append_with_header(
    dir: &Path,
    entries: &[HistoryEntry],
    header: Option<&ClockHeader>,
) -> io::Result<()> {
    let mut text_by_day: BTreeMap<String, String> = BTreeMap::new();
    for entry in entries {
        let Ok(at_s) = u64::try_from(entry.at_s) else { continue };
        let day = logging::format_utc(at_s).chars().take(FILE_NAME_LEN).collect();
        text_by_day.entry(day).or_default().push_str(&encode_entry(entry));
    }
    if text_by_day.is_empty() {
        return Ok(());
    }

    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let header = header.map(ClockHeader::encode).unwrap_or_default();
    for (day, text) in &text_by_day {
        let mut file =
            OpenOptions::new().append(true).create(true).mode(0o600).open(dir.join(day))?;
        // Start a new line, because the previous line may be truncated. Then add the empty line.
        file.write_all(format!("\n\n{header}{text}").as_bytes())?;
    }

    let written: Vec<String> = text_by_day.into_keys().collect();
    prune(dir, &written)
}

/// Moves the entries that were dated earlier in this boot, before the clock was corrected.
pub(super) fn correct_times(dir: &Path, current: &ClockHeader) -> io::Result<()> {
    if !dir.exists() {
        return Ok(());
    }

    // One unreadable file must not keep the others from being corrected.
    let mut result = Ok(());
    for day in list_files(dir)?.into_keys() {
        let file_result = correct_file(&dir.join(day), current);
        result = result.and(file_result);
    }
    result
}

fn correct_file(path: &Path, current: &ClockHeader) -> io::Result<()> {
    // The correction for the entries between the last header and the next empty line.
    let mut step_s = None;

    rewrite(path, |line| {
        if line.trim().is_empty() {
            step_s = None;
            return None;
        }

        if let Some(header) = ClockHeader::parse(line) {
            step_s = current.step_since_s(&header);
            // Replace the header too, so that its entries are not moved twice.
            return if step_s.is_some() { Some(current.encode()) } else { None };
        }

        let step_s = step_s?;
        let mut entry = decode_entry(line.as_bytes())?;
        entry.at_s = entry.at_s.saturating_add(step_s);
        Some(encode_entry(&entry))
    })
}

/// Replaces each line for which `edit` returns a text. Writes the file only if it changes.
fn rewrite(path: &Path, mut edit: impl FnMut(&str) -> Option<String>) -> io::Result<()> {
    let bytes = fs::read(path)?;
    let old = String::from_utf8_lossy(&bytes);

    let mut new = String::with_capacity(old.len());
    for line in old.split_inclusive('\n') {
        match edit(line) {
            Some(replacement) => new.push_str(&replacement),
            None => new.push_str(line),
        }
    }

    if new == old { Ok(()) } else { write_atomic(path, &new) }
}

/// Returns the names and sizes of the history files, oldest first. Ignores all other files.
fn list_files(dir: &Path) -> io::Result<BTreeMap<String, u64>> {
    let mut sizes = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if is_date(&name) {
            sizes.insert(name, entry.metadata()?.len());
        }
    }
    Ok(sizes)
}

fn is_date(name: &str) -> bool {
    name.len() == FILE_NAME_LEN && name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-')
}

/// Deletes the files with the oldest entries until both limits hold. The files in `written` stay,
/// because they look oldest if the clock is behind.
fn prune(dir: &Path, written: &[String]) -> io::Result<()> {
    let mut sizes = list_files(dir)?;
    if is_within_limits(&sizes) {
        return Ok(());
    }

    let mut candidates: Vec<String> =
        sizes.keys().filter(|day| !written.contains(day)).cloned().collect();
    candidates.sort_by_cached_key(|day| last_entry_at_s(&dir.join(day)));

    for day in candidates {
        if is_within_limits(&sizes) {
            break;
        }
        fs::remove_file(dir.join(&day))?;
        sizes.remove(&day);
    }
    Ok(())
}

fn is_within_limits(sizes: &BTreeMap<String, u64>) -> bool {
    sizes.len() <= DAYS_MAX && sizes.values().sum::<u64>() <= BYTES_MAX
}

fn last_entry_at_s(path: &Path) -> Option<i64> {
    let bytes = fs::read(path).ok()?;
    let last_entry = decode_entries(&bytes).next_back()?;
    Some(last_entry.at_s)
}

/// Reads the history of one device. Skips unreadable files, because a partial history is better
/// than none.
pub(super) fn read(dir: &Path, device: &str) -> DeviceHistory {
    let quoted_name = json!(device).to_string();
    let mut history = DeviceHistory::default();
    for day in list_files(dir).unwrap_or_default().into_keys() {
        let bytes = fs::read(dir.join(day)).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);

        // Searching is much faster than parsing the lines of all devices.
        let lines = text.lines().filter(|line| line.contains(&quoted_name));
        let entries = lines.filter_map(|line| decode_entry(line.as_bytes()));
        for entry in entries.filter(|entry| entry.device == device) {
            history.add(entry.at_s, entry.event);
        }
    }

    // The clock may have been set back.
    history.samples.sort_by_key(|(at, _)| *at);
    history.changes.sort_by_key(|(at, _)| *at);
    history
}

/// Renames devices in all files. `names` maps old names to new names.
pub(super) fn rename(dir: &Path, names: &BTreeMap<String, String>) -> io::Result<()> {
    if names.is_empty() || !dir.exists() {
        return Ok(());
    }

    for day in list_files(dir)?.into_keys() {
        let path = dir.join(day);
        let bytes = fs::read(&path)?;
        let has_old_name = decode_entries(&bytes).any(|entry| names.contains_key(&entry.device));
        if has_old_name {
            rewrite(&path, |line| rename_in_line(line, names))?;
        }
    }
    Ok(())
}

/// Returns the replacement for a line, or `None` if the line stays.
fn rename_in_line(line: &str, names: &BTreeMap<String, String>) -> Option<String> {
    let entry = decode_entry(line.as_bytes())?;
    if let Some(new_name) = names.get(&entry.device) {
        return Some(encode_entry(&HistoryEntry { device: new_name.clone(), ..entry }));
    }

    // Drop old entries under a new name, because they belong to a different device.
    if names.values().any(|new_name| *new_name == entry.device) {
        return Some(String::new());
    }
    None
}

fn encode_entry(entry: &HistoryEntry) -> String {
    let HistoryEntry { at_s, device, event } = entry;
    let line = match event {
        HistoryEvent::Change(change) => encode_change(*at_s, device, change),
        HistoryEvent::Sample(Sample { last, low, high }) if last == low && last == high => {
            json!([at_s, device, last])
        }
        HistoryEvent::Sample(Sample { last, low, high }) => json!([at_s, device, last, low, high]),
    };
    format!("{line}\n")
}

/// Parses one line. It is a sample if its third element is a number, and otherwise a state change.
fn decode_entry(line: &[u8]) -> Option<HistoryEntry> {
    let fields: Vec<Value> = serde_json::from_slice(line).ok()?;
    let [at_s, device, value, rest @ ..] = &fields[..] else { return None };

    let event = if let Some(last) = value.as_f64() {
        let low = rest.first().and_then(Value::as_f64).unwrap_or(last);
        let high = rest.get(1).and_then(Value::as_f64).unwrap_or(last);
        HistoryEvent::Sample(Sample { last, low, high })
    } else {
        HistoryEvent::Change(decode_change(value, rest)?)
    };

    Some(HistoryEntry { at_s: at_s.as_i64()?, device: device.as_str()?.to_owned(), event })
}

fn encode_change(at_s: i64, device: &str, change: &StateChange) -> Value {
    let StateChange { state, by, detail, wanted_by, omitted } = change;
    let state = if change.is_hold() { json!([state]) } else { json!(state) };

    let mut extras = Value::Null;
    if !detail.is_empty() {
        extras["detail"] = json!(detail);
    }
    if let Some(rule) = wanted_by {
        extras["wanted_by"] = json!(rule);
    }
    if *omitted > 0 {
        extras["omitted"] = json!(omitted);
    }

    if extras.is_null() {
        json!([at_s, device, state, by])
    } else {
        json!([at_s, device, state, by, extras])
    }
}

fn decode_change(state: &Value, rest: &[Value]) -> Option<StateChange> {
    let state = state.get(0).unwrap_or(state);
    let extras = rest.get(1).unwrap_or(&Value::Null);

    Some(StateChange {
        detail: extras["detail"].as_str().unwrap_or_default().to_owned(),
        wanted_by: extras["wanted_by"].as_str().map(str::to_owned),
        omitted: u32::deserialize(&extras["omitted"]).unwrap_or(0),
        ..StateChange::new(state.as_str()?, rest.first()?.as_str()?)
    })
}

/// Returns the valid entries of a file.
fn decode_entries(bytes: &[u8]) -> impl DoubleEndedIterator<Item = HistoryEntry> {
    bytes.split(|byte| *byte == b'\n').filter_map(decode_entry)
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
        let event = HistoryEvent::Change(StateChange::new("on", by));
        HistoryEntry { at_s, device: device.into(), event }
    }

    fn causes(dir: &Path, device: &str) -> Vec<String> {
        read(dir, device).changes.into_iter().map(|(_, change)| change.by).collect()
    }

    #[test]
    fn an_empty_history_needs_no_directory() {
        let data_dir = tempfile::TempDir::new().expect("a temporary directory");
        let dir = data_dir.path().join("past");

        assert_eq!(read(&dir, "lamp"), DeviceHistory::default());
        append(&dir, &[]).expect("nothing to write");
        rename(&dir, &[("a".to_owned(), "b".to_owned())].into()).expect("nothing to rename");

        assert!(!dir.exists());
    }

    #[test]
    fn reads_the_entries_around_a_truncated_line() {
        let data_dir = tempfile::TempDir::new().expect("a temporary directory");
        let dir = data_dir.path().join("past");
        let entries = [
            changed(1_766_600_160, "lamp", "Anna's \"phone\""),
            measured(1_766_600_100, "t", 21.6),
        ];
        append(&dir, &entries).expect("free space");

        let path = dir.join("2025-12-24");
        let mut bytes = fs::read(&path).expect("the day's file");
        bytes.extend_from_slice(b"[1766600200,\"lamp\",\"o\0\0\0");
        fs::write(&path, bytes).expect("free space");
        append(&dir, &[changed(1_766_600_300, "lamp", "")]).expect("free space");

        let history = read(&dir, "lamp");
        let changes: Vec<(i64, &str)> =
            history.changes.iter().map(|(at_s, change)| (*at_s, &*change.by)).collect();
        assert_eq!(changes, [(1_766_600_160, "Anna's \"phone\""), (1_766_600_300, "")]);

        let expected = Sample { last: 21.6, low: 20.6, high: 21.6 };
        assert_eq!(read(&dir, "t").samples, [(1_766_600_100, expected)]);
    }

    #[test]
    fn changes_and_holds_keep_their_encoding() {
        let plain = StateChange::new("off", "a limit");
        let detailed = StateChange { detail: "x".into(), omitted: 2, ..plain.clone() };
        let hold = StateChange { wanted_by: Some("rule a".into()), ..plain.clone() };

        for (change, line) in [
            (plain, r#"[1,"pump","off","a limit"]"#),
            (detailed, r#"[1,"pump","off","a limit",{"detail":"x","omitted":2}]"#),
            (hold, r#"[1,"pump",["off"],"a limit",{"wanted_by":"rule a"}]"#),
        ] {
            let event = HistoryEvent::Change(change);
            let entry = HistoryEntry { at_s: 1, device: "pump".into(), event };
            assert_eq!(encode_entry(&entry).trim_end(), line);
            assert_eq!(decode_entry(line.as_bytes()), Some(entry));
        }
    }

    #[test]
    fn deletes_the_oldest_days() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");

        for day in 20_000..20_010 {
            append(dir.path(), &[changed(day * DAY_S, "lamp", "")]).expect("free space");
        }

        assert_eq!(list_files(dir.path()).expect("readable").len(), DAYS_MAX);
        let (oldest_at_s, _) = read(dir.path(), "lamp").changes[0];
        assert_eq!(oldest_at_s, 20_002 * DAY_S);

        // With many entries, fewer days are kept. The newest day is always kept.
        for day in 20_020..20_024 {
            let entries: Vec<_> =
                (0..18_000).map(|second| changed(day * DAY_S + second, "fan", "x")).collect();
            append(dir.path(), &entries).expect("free space");
        }

        let sizes = list_files(dir.path()).expect("readable");
        assert_eq!(sizes.len(), 3, "{sizes:?}");
        assert!(sizes.values().sum::<u64>() < BYTES_MAX, "{sizes:?}");
    }

    #[test]
    fn a_renamed_device_keeps_its_history() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let entries = [changed(1, "lamp", "1"), changed(2, "fan", "2"), changed(3, "light", "3")];
        append(dir.path(), &entries).expect("free space");

        let names = BTreeMap::from([("lamp".to_owned(), "light".to_owned())]);
        rename(dir.path(), &names).expect("free space");

        assert_eq!(causes(dir.path(), "light"), ["1"]);
        assert_eq!(causes(dir.path(), "fan"), ["2"]);
        assert!(causes(dir.path(), "lamp").is_empty());
    }
}
