//! The `table` output format: draws tabular responses with borders.

use super::{Response, line, rows};
use crate::output::widths;

pub(super) fn print(response: &Response<'_>, out: &mut Vec<u8>) -> bool {
    let Some((headings, rows)) = rows::rows(response) else { return false };
    let headings: Vec<String> = headings.iter().map(|head| head.to_uppercase()).collect();
    // etcdctl's tables trim the text of a cell.
    let trimmed = rows.iter().map(|row| row.iter().map(|cell| cell.trim().to_owned()).collect());
    let all: Vec<Vec<String>> = std::iter::once(headings).chain(trimmed).collect();
    out.extend(draw(&all));
    true
}

/// Draws a table. The first row has the headings.
pub(crate) fn draw(all: &[Vec<String>]) -> Vec<u8> {
    let (headings, rows, widths) = (&all[0], &all[1..], widths(all));
    let mut out = Vec::new();
    line!(out, "{}", border(&widths, ["┌", "┬", "┐"]));
    let centred: Vec<String> =
        headings.iter().zip(&widths).map(|(head, width)| format!("{head:^width$}")).collect();
    line!(out, "│ {} │", centred.join(" │ "));
    line!(out, "{}", border(&widths, ["├", "┼", "┤"]));
    for row in rows {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:>width$}")).collect();
        line!(out, "│ {} │", cells.join(" │ "));
    }
    line!(out, "{}", border(&widths, ["└", "┴", "┘"]));
    out
}

fn border(widths: &[usize], [left, middle, right]: [&str; 3]) -> String {
    let lines: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
    format!("{left}{}{right}", lines.join(middle))
}
