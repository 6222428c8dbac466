//! The results of `solder wal`.

use serde::Serialize;
use solder_wal::{DiscardedEntries, Record, WalItem, WalSummary};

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

/// The entries that a salvage loses.
#[derive(Serialize)]
pub(super) struct LossReport {
    first_index: u64,
    entries: u64,
    unreadable: u64,
    may_be_more: bool,
}

impl LossReport {
    pub(super) fn new(discarded: &DiscardedEntries) -> LossReport {
        let first_index = discarded.indexes.start().0;
        LossReport {
            first_index,
            entries: discarded.indexes.end().next().0.saturating_sub(first_index),
            unreadable: discarded.unreadable,
            may_be_more: discarded.is_end_lost,
        }
    }
}

impl Report for LossReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        let LossReport { first_index, entries, unreadable, may_be_more } = *self;
        let last_index = first_index + entries - 1;
        if entries > 0 {
            let listed = entries - unreadable;
            output.line(format_args!(
                "# to be lost: entries {first_index} to {last_index} ({unreadable} unreadable, \
                 {listed} listed above)"
            ));
        }
        if may_be_more {
            output.line(format_args!(
                "# the end of the WAL is unreadable, so any entries after {last_index} are lost"
            ));
        }
    }
}

/// A step of `wal salvage`.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(super) enum SalvageEvent {
    Undamaged,
    /// The damage has lost nothing.
    Covered {
        damage: String,
    },
    /// An item after the damage.
    Discard {
        #[serde(flatten)]
        item: ItemReport,
        #[serde(skip)]
        is_first: bool,
    },
    Keep {
        #[serde(flatten)]
        summary: SummaryReport,
        /// The number of readable items after the damage.
        discarded: u64,
        lost: LossReport,
    },
    SavedCopy {
        file: String,
    },
    Repaired(SummaryReport),
}

impl Report for SalvageEvent {
    fn write_text(&self, output: &mut Output, format: Format) {
        match self {
            SalvageEvent::Undamaged => {
                output.line("the WAL is not damaged, so there is nothing to discard");
            }
            SalvageEvent::Covered { damage } => {
                output.line(damage);
                output.line(
                    "no writes are lost. Start Solder, which then repairs the WAL unless \
                     `auto-repair` is false",
                );
            }
            SalvageEvent::Discard { item, is_first } => {
                if *is_first {
                    output.line("# records after the damage, to be discarded:");
                }
                item.write_text(output, format);
            }
            SalvageEvent::Keep { summary, discarded, lost } => {
                if *discarded == 0 {
                    output.line("# nothing after the damage is readable");
                }
                lost.write_text(output, format);
                output.line("# to be kept:");
                summary.write_text(output, format);
            }
            SalvageEvent::SavedCopy { file } => output.line(format_args!("# saved a copy: {file}")),
            SalvageEvent::Repaired(summary) => {
                output.line("# the WAL after the repair:");
                summary.write_text(output, format);
            }
        }
    }
}
