//! What the keys of devices say, read from their bytes.

use super::label::label;
use crate::{
    device::{BoardList, DEVICES, DeviceName, Fact, House, Part, Report},
    store::RevRecord,
};

/// `None`: another program has written there.
pub fn report(value: &[u8]) -> Option<Report> {
    serde_json::from_slice(value).ok()
}

/// The same for `devices/<board>`.
pub fn list(value: &[u8]) -> Option<BoardList> {
    serde_json::from_slice(value).ok()
}

/// Tells a house what one key says now.
pub fn hear(house: &mut House, record: &RevRecord) {
    let text = || (!record.tombstone).then(|| String::from_utf8_lossy(&record.value).into_owned());
    let Some((device, part)) = DeviceName::of_key(&record.key) else {
        let board =
            record.key.strip_prefix(DEVICES.as_bytes()).and_then(|name| std::str::from_utf8(name).ok());
        if let Some(board) = board.filter(|board| !board.is_empty() && !board.contains('/')) {
            house.hear_list(board, list(&record.value).filter(|_| !record.tombstone));
        }
        return;
    };
    let fact = match part {
        Part::Info => Fact::Report(report(&record.value).filter(|_| !record.tombstone).map(Box::new)),
        Part::Set => Fact::Set(text()),
        Part::Asked => Fact::Asked(text()),
        Part::Reason => Fact::Reason,
        Part::Label => Fact::Label(text().as_deref().and_then(label)),
        Part::Wire(input) => Fact::Wire(input, text()),
        // `info` has it, too. A press is over before anything could show it.
        Part::State | Part::Press | Part::Saved => return,
    };
    house.hear(&device, record.rev.main, fact);
}
