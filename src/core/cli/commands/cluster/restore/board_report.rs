//! Prints what a board gets from a full backup, and the warnings of a restore or a recovery.

use solder_backup::board_part::{HostnameMismatch, PartReport};
use solder_backup::survey::SurveyReport;
use solder_backup::warning::Warning;

use crate::Output;

pub(crate) fn write(report: &PartReport, output: &mut Output) {
    let mut heading = Some(format!("Board {}:", report.name));
    let mut row = |label: &str, text: &dyn std::fmt::Display| {
        if let Some(heading) = heading.take() {
            output.line(heading);
        }
        output.single_line(format_args!("  {label:<8} {text}"));
    };

    for (label, paths) in [
        ("create", &report.created_files),
        ("replace", &report.replaced_files),
        ("remove", &report.removed_files),
    ] {
        for path in paths {
            row(label, &path.display());
        }
    }
    for (label, names) in [("service", &report.services), ("enable", &report.enabled_units)] {
        for name in names {
            row(label, name);
        }
    }
    for drain in &report.drains {
        row("drain", &drain.as_deref().unwrap_or("the whole board"));
    }
    for file in &report.missing {
        row("missing", file);
    }

    if !report.missing.is_empty() {
        output.line("The backup cannot provide the missing files. Install them yourself");
    }
    if let Some(dir) = &report.old_files {
        output.line(format_args!("The previous files are in {}", dir.display()));
    }
    if let Some(hostname) = &report.hostname {
        write_hostname(hostname, output);
    }
}

fn write_hostname(hostname: &HostnameMismatch, output: &mut Output) {
    output.line(format_args!(
        "This board's hostname is {}, so clients cannot reach it as {}.local. To fix that, run",
        hostname.current,
        hostname.saved_label()
    ));
    output.line(format_args!("  {}", hostname.fix));
}

pub(crate) fn warn(warnings: &[Warning]) {
    for warning in warnings {
        errln!("{warning}");
    }
}

/// Says nothing about a single board, which has nobody to ask.
pub(super) fn warn_of_revocations(survey: &SurveyReport) {
    let is_alone = survey.responding_boards.is_empty() && survey.silent_boards.is_empty();
    if !survey.revocations_may_be_missing || is_alone {
        return;
    }

    let reason = if survey.responding_boards.is_empty() {
        "no other board of the cluster responded"
    } else {
        "too few voters responded with current data"
    };
    errln!(
        "Warning: {reason}, so revocations may be missing. Check `solder access list`, `solder \
         invite list` and `solder user list`, and repeat recent password changes"
    );
    for (name, error) in &survey.silent_boards {
        errln!("  {name}: {error}");
    }
}
