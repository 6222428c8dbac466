//! The old and the new value of a key, for `import --dry-run --show-values`.

use serde::Serialize;
use solder_cli::Output;
use solder_cli_base::go;

use super::plan::Change;
use crate::export::file::TextOrBase64;

/// Text output shows this much of a value, which is enough for a rule or a few lines.
const EXCERPT_BYTES: usize = 200;

/// An excerpt starts this far before the first difference.
const CONTEXT_BYTES: usize = 40;

/// `None` stands for a key that does not exist.
#[derive(Serialize)]
pub(super) struct ChangedValues {
    old: Option<TextOrBase64>,
    new: Option<TextOrBase64>,
}

impl ChangedValues {
    pub(super) fn new(change: &Change) -> ChangedValues {
        ChangedValues {
            old: change.old.clone().map(TextOrBase64),
            new: change.new.clone().map(TextOrBase64),
        }
    }

    pub(super) fn write_text(&self, output: &mut Output) {
        let common_bytes = match (&self.old, &self.new) {
            (Some(old), Some(new)) => {
                old.0.iter().zip(new.0.iter()).take_while(|(old, new)| old == new).count()
            }
            _ => 0,
        };

        for (label, value) in [("old", &self.old), ("new", &self.new)] {
            if let Some(TextOrBase64(value)) = value {
                output.line(format_args!("  {label}: {}", excerpt(value, common_bytes)));
            }
        }
    }
}

/// Quotes a value on one line, with escapes for all that is not printable. A long value is cut to
/// the part around `offset`.
fn excerpt(value: &[u8], offset: usize) -> String {
    if value.len() <= EXCERPT_BYTES {
        return go::quote(value);
    }

    let start = char_start(value, offset.saturating_sub(CONTEXT_BYTES));
    let end = char_start(value, value.len().min(start + EXCERPT_BYTES));
    let before = if start > 0 { "..." } else { "" };
    let after = if end < value.len() { "..." } else { "" };
    format!("{before}{}{after} ({} bytes)", go::quote(&value[start..end]), value.len())
}

/// Moves `index` back to the start of its character, if the value is UTF-8 there.
fn char_start(value: &[u8], index: usize) -> usize {
    const CONTINUATION_BYTES_MAX: usize = 3;

    let is_start = |index: &usize| !matches!(value.get(*index), Some(0x80..=0xbf));
    (index.saturating_sub(CONTINUATION_BYTES_MAX)..=index).rfind(is_start).unwrap_or(index)
}
