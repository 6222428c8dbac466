//! The `table` output format: draws tabular responses with borders.

use super::{Response, line, rows};
use crate::output::widths;

pub(super) fn print(response: &Response<'_>, out: &mut Vec<u8>) -> bool {
    let Some(table) = rows::rows(response) else { return false };

    let headings = table.headings.iter().map(|heading| heading.to_uppercase()).collect();
    let mut all = vec![headings];
    for row in &table.rows {
        // etcdctl's tables trim the text of a cell.
        all.push(row.iter().map(|cell| cell.trim().to_owned()).collect());
    }

    out.extend(draw(&all));
    true
}

/// Draws a table. The first row has the headings.
pub(crate) fn draw(all: &[Vec<String>]) -> Vec<u8> {
    let (headings, rows) = all.split_first().expect("a table has headings");
    let widths = widths(all);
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
