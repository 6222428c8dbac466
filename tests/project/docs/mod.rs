//! Checks the README, CONTRIBUTING.md and the pages in `docs/` against the code.

mod advice;
mod examples;
mod links;
mod names;
mod pasting;
mod shell_words;
mod survival;

use std::path::PathBuf;

use test_support::{assert_contains, repo_path};

use super::files::{files_with_extension, read};

/// A Markdown file.
struct Page {
    path: PathBuf,
    text: String,
}

fn all_pages() -> Vec<Page> {
    let mut paths =
        ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"].map(repo_path).to_vec();
    paths.extend(files_with_extension("docs", "md"));
    paths.into_iter().map(|path| Page { text: read(&path), path }).collect()
}

/// Returns the inline code of a page, without the backticks.
fn code_spans(text: &str) -> Vec<&str> {
    let mut spans = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with("```")) {
        // Every second part is between two backticks.
        spans.extend(line.split('`').skip(1).step_by(2));
    }
    spans
}

/// Cargo needs the package's name, because the repository has several packages with binaries.
#[test]
fn readme_install_command_names_the_package() {
    let command = concat!("cargo install --locked --git URL ", env!("CARGO_PKG_NAME"));
    assert_contains(&read("README.md"), command);
}

#[test]
fn readme_performance_figures_are_in_the_benchmarks() {
    let readme = read("README.md");
    let benchmarks = read("docs/reference/benchmarks.md");
    let series: Vec<_> = benchmarks.split("\n\n").flat_map(rows_and_columns).collect();
    let (_, section) = readme.split_once("## Performance\n\n").unwrap();
    let table = section.lines().take_while(|line| line.starts_with('|'));

    // The first two lines are the table's header.
    for row in table.skip(2) {
        // A row is `| description | 12 ms | 34 ms |`.
        let cells = row.split('|').skip(2);
        let numbers: Vec<&str> = cells.filter_map(|cell| cell.split_whitespace().next()).collect();

        let is_measured = series.iter().any(|cells| has_numbers(cells, &numbers));
        assert!(is_measured, "no row or column of docs/reference/benchmarks.md has {numbers:?}");
    }
}

#[test]
fn readme_headline_figures_are_in_its_table() {
    let readme = read("README.md");
    let (introduction, _) = readme.split_once("\n## ").unwrap();
    let idle_row = readme.lines().find(|line| line.contains("memory when idle |")).unwrap();

    let figures: Vec<&str> = idle_row.split('|').filter(|cell| cell.contains("MB")).collect();
    assert_eq!(figures.len(), 2, "{idle_row}");
    for figure in figures {
        assert_contains(introduction, figure.trim());
    }
}

/// Returns the cells of each row and of each column of a Markdown table.
fn rows_and_columns(table: &str) -> Vec<Vec<&str>> {
    let rows: Vec<Vec<&str>> = table.lines().map(|row| row.split('|').collect()).collect();
    let width = rows.first().map_or(0, Vec::len);
    let column = |index: usize| rows.iter().filter_map(|row| row.get(index).copied()).collect();
    let columns = (0..width).map(column).collect();
    [rows, columns].concat()
}

/// Returns whether each number is the first word of a cell.
fn has_numbers(cells: &[&str], numbers: &[&str]) -> bool {
    let is_in_a_cell = |number| cells.iter().any(|cell| cell.split_whitespace().next() == number);
    numbers.iter().all(|&number| is_in_a_cell(Some(number)))
}
