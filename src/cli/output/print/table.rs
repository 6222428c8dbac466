//! The `table` output format: draws tabular responses with borders.

use super::{Answer, line, rows};
use crate::output::widths;

pub(super) fn print(answer: &Answer<'_>, out: &mut Vec<u8>) -> bool {
    let Some((heads, rows)) = rows::rows(answer) else { return false };
    let heads: Vec<String> = heads.iter().map(|head| head.to_uppercase()).collect();
    // etcdctl's tables trim the text of a cell.
    let trimmed = rows.iter().map(|row| row.iter().map(|cell| cell.trim().to_owned()).collect());
    let all: Vec<Vec<String>> = std::iter::once(heads).chain(trimmed).collect();
    let (heads, rows, widths) = (&all[0], &all[1..], widths(&all));
    line!(out, "{}", rule(&widths, ["┌", "┬", "┐"]));
    let centred: Vec<String> =
        heads.iter().zip(&widths).map(|(head, width)| format!("{head:^width$}")).collect();
    line!(out, "│ {} │", centred.join(" │ "));
    line!(out, "{}", rule(&widths, ["├", "┼", "┤"]));
    for row in rows {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:>width$}")).collect();
        line!(out, "│ {} │", cells.join(" │ "));
    }
    line!(out, "{}", rule(&widths, ["└", "┴", "┘"]));
    true
}

fn rule(widths: &[usize], [left, middle, right]: [&str; 3]) -> String {
    let lines: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
    format!("{left}{}{right}", lines.join(middle))
}
