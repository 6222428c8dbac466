//! Generates `docs/reference/conditions.md` from the list of condition codes, and the fix in each
//! entry of the troubleshooting guide. The tests fail if a page differs, and `UPDATE_GOLDENFILES=1`
//! rewrites it.

use std::collections::BTreeMap;

use solder_client::internal::FIXES;
use solder_client::rpc::conditions;
use test_support::golden;

use super::markdown::table;
use super::{UPDATE, assert_page_is_current};
use crate::project::files::read;

const GUIDE: &str = "docs/operate/troubleshooting.md";

const FIX_LABEL: &str = "**Fix:** ";

const INTRODUCTION: &str = "A condition is a problem or state that `solder status` reports. Its \
    code is stable, so scripts and alerts can rely on it. Each code links to its meaning and its fix in \
    [Troubleshooting](../operate/troubleshooting.md). \
    [Monitoring](../operate/monitoring.md#check-the-status) explains the severities.";

#[test]
fn conditions_page_is_up_to_date() {
    let severities: BTreeMap<&str, &str> = conditions::ALL.iter().copied().collect();

    let mut rows = Vec::new();
    for (code, severity) in severities {
        let link = format!("[`{code}`](../operate/troubleshooting.md#{code})");
        rows.push([link, severity.to_owned()]);
    }

    let blocks = [
        "# Condition codes".to_owned(),
        INTRODUCTION.to_owned(),
        table(["Code", "Severity"], rows),
    ];
    assert_page_is_current("conditions", "src/client/rpc/condition_codes.rs", &blocks);
}

/// An entry is a heading, a paragraph that explains the code, the fix, and any further paragraphs.
#[test]
fn each_troubleshooting_entry_has_the_fix_of_its_code() {
    let guide = read(GUIDE);
    let fixes: BTreeMap<&str, &str> = FIXES.iter().copied().collect();

    let mut paragraphs = Vec::new();
    let mut fix = None;
    for paragraph in guide.split("\n\n").filter(|paragraph| !paragraph.starts_with(FIX_LABEL)) {
        paragraphs.push(paragraph.to_owned());
        paragraphs.extend(fix.take().map(format_fix));
        if let Some(code) = paragraph.strip_prefix("### `") {
            fix = Some(fixes[code.trim_end_matches('`')]);
        }
    }

    let advice = format!("To update the fixes, run: {UPDATE}");
    golden::assert_file(GUIDE, &paragraphs.join("\n\n"), &advice);
}

/// Writes a fix as a sentence. A flag becomes code, unless it is part of a command.
fn format_fix(fix: &str) -> String {
    let mut is_code = false;
    let mut words = Vec::new();
    for word in fix.split(' ') {
        let flag = word.trim_matches(['(', ')', ',', '.']);
        let is_bare_flag = !is_code && flag.starts_with("--");
        words.push(if is_bare_flag {
            word.replace(flag, &format!("`{flag}`"))
        } else {
            word.into()
        });
        is_code ^= word.matches('`').count() % 2 == 1;
    }

    let text = words.join(" ");
    let (first, rest) = text.split_at(1);
    format!("{FIX_LABEL}{}{rest}.", first.to_uppercase())
}
