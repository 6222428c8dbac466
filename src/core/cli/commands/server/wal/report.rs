//! The results of `solder wal`.

use serde::Serialize;
use solder_wal::{Record, WalItem, WalSummary};

use crate::{Format, Output, Report};

/// A segment, batch or record of the WAL.
#[derive(Serialize)]
pub(super) struct ItemReport {
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    term: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    /// The line for people, whose wording may change.
    text: String,
}

impl ItemReport {
    pub(super) fn new(item: &WalItem<'_>) -> ItemReport {
        let (kind, term, index) = match item {
            WalItem::Segment { .. } => ("segment", None, None),
            WalItem::HeaderCopy { .. } => ("damaged-header", None, None),
            WalItem::Batch { .. } => ("batch", None, None),
            WalItem::Reused { .. } => ("reused", None, None),
            WalItem::Torn(_) => ("torn", None, None),
            WalItem::End { .. } => ("end", None, None),
            WalItem::Record(record) => match record {
                Record::HardState(state) => ("hard-state", Some(state.term), None),
                Record::LogStart(id) => ("log-start", Some(id.term), Some(id.index)),
                Record::Entry(entry) => ("entry", Some(entry.term()), Some(entry.index())),
                Record::Committed(id) => ("committed", Some(id.term), Some(id.index)),
            },
        };

        ItemReport {
            kind,
            term: term.map(|term| term.0),
            index: index.map(|index| index.0),
            text: item.to_string(),
        }
    }
}

impl Report for ItemReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(&self.text);
    }
}

#[derive(Serialize)]
pub(super) struct SummaryReport {
    segments: u64,
    batches: u64,
    records: u64,
    last_index: u64,
    committed_index: u64,
    /// The defects that the server repairs when it starts.
    warnings: Vec<String>,
    #[serde(skip)]
    text: String,
}

impl SummaryReport {
    pub(super) fn new(summary: &WalSummary, warnings: Vec<String>) -> SummaryReport {
        SummaryReport {
            segments: summary.segments,
            batches: summary.batches,
            records: summary.records,
            last_index: summary.last.index.0,
            committed_index: summary.committed.index.0,
            warnings,
            text: summary.to_string(),
        }
    }
}

impl Report for SummaryReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        for warning in &self.warnings {
            output.line(warning);
        }
        output.line(&self.text);
    }
}
