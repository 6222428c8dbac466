//! Generates the pages in docs/reference/ from the code, and fails if a page is out of date.
//!
//! To rewrite the pages: `UPDATE_GOLDENFILES=1 cargo test --test integration project::reference`.

mod commands;
mod conditions;
mod help;
mod markdown;
mod metric_labels;
mod metric_source;
mod metrics;
mod settings;

use test_support::golden;

const UPDATE: &str = "UPDATE_GOLDENFILES=1 cargo test --test integration project::reference";

/// Compares `docs/reference/NAME.md` with these Markdown blocks. `source` tells readers of the page
/// what it is generated from.
fn assert_page_is_current(name: &str, source: &str, blocks: &[String]) {
    let notice = format!("<!-- Generated from {source}. Do not edit. To update, run: {UPDATE} -->");
    let page = format!("{notice}\n\n{}\n", blocks.join("\n\n"));
    golden::assert_file(
        format!("docs/reference/{name}.md"),
        &page,
        &format!("To update the page, run: {UPDATE}"),
    );
}
