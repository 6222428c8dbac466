//! Generates `docs/reference/conditions.md` from the list of condition codes, and from their
//! entries in the troubleshooting guide. The test fails if the page differs, and
//! `UPDATE_GOLDENFILES=1` rewrites it.

use std::collections::BTreeMap;

use solder_client::rpc::conditions;

use super::assert_page_is_current;
use super::markdown::{table, with_full_stop};
use crate::project::files::read;

const GUIDE: &str = "docs/operate/troubleshooting.md";

const INTRODUCTION: &str = "A condition is a problem or state that `solder status` reports. Its \
    code is stable, so scripts and alerts can rely on it. Each code links to its fix in \
    [Troubleshooting](../operate/troubleshooting.md). \
    [Monitoring](../operate/monitoring.md#check-the-status) explains the severities.";

#[test]
fn conditions_page_is_up_to_date() {
    let guide = read(GUIDE);
    let severities: BTreeMap<&str, &str> = conditions::ALL.iter().copied().collect();

    let mut rows = Vec::new();
    for (code, severity) in severities {
        let link = format!("[`{code}`](../operate/troubleshooting.md#{code})");
        let meaning = rebase_links(&first_sentence_of_entry(&guide, code));
        rows.push([link, severity.to_owned(), meaning]);
    }

    let blocks = [
        "# Condition codes".to_owned(),
        INTRODUCTION.to_owned(),
        table(["Code", "Severity", "Meaning"], rows),
    ];
    assert_page_is_current(
        "conditions",
        &format!("src/client/rpc/conditions.rs and {GUIDE}"),
        &blocks,
    );
}

fn first_sentence_of_entry(guide: &str, code: &str) -> String {
    let Some((_, entry)) = guide.split_once(&format!("### `{code}`\n\n")) else {
        panic!("{GUIDE} has no entry for {code}");
    };
    let paragraph = entry.split("\n\n").next().unwrap().replace('\n', " ");
    with_full_stop(paragraph.split(". ").next().unwrap())
}

/// Makes the links in a text from the guide work in `docs/reference/`.
fn rebase_links(text: &str) -> String {
    // Give a bare anchor the guide's file name, prefix each target with the guide's directory, and
    // then shorten the targets that leave that directory again.
    text.replace("](#", "](troubleshooting.md#")
        .replace("](", "](../operate/")
        .replace("../operate/../", "../")
}
