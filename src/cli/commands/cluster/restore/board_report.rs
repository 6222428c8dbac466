//! Prints what a board gets from a full backup.

use solder_backup::board_part::{HostnameMismatch, PartReport};

use crate::Output;

pub(crate) fn write(report: &PartReport, output: &mut Output) {
    output.line(format_args!("Board {}:", report.name));
    let mut row = |label: &str, text: &dyn std::fmt::Display| {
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
