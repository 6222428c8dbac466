//! `solder restore --dry-run`: describes a restore while the service keeps running.

use solder_backup::restore::RestoreAttempt;
use solder_backup::restore::preview::Preview;

use super::{RestoreArgs, board_report};
use crate::{CliResult, Format, Output, Printer, Report};

pub(super) fn print(
    args: &RestoreArgs,
    attempt: &RestoreAttempt<'_>,
    printer: Printer,
) -> CliResult {
    let preview = attempt.preview(args.accesses.clone())?;
    printer.print_change(&preview, false)?;

    board_report::warn_of_revocations(&preview.survey);
    board_report::warn(&preview.warnings);
    if args.accesses.is_none() && !attempt.backup.is_full() && !preview.access_tokens.is_empty() {
        errln!("The restore prompts for the tokens to keep. In a script, pass `--accesses all`");
    }
    Ok(())
}

impl Report for Preview {
    fn write_text(&self, output: &mut Output, _: Format) {
        let Preview { name, revision, data_dir, .. } = self;
        output.line(format_args!(
            "This board would start a new cluster as {name}, with the keys of revision {revision}. \
             The data in {data_dir} would move to a backup"
        ));
        output.line(if self.keeps_ca {
            "The cluster would keep its CA"
        } else {
            "There is no CA to restore"
        });

        for (label, names) in [
            ("Access tokens that can stay valid", &self.access_tokens),
            ("Users", &self.users),
            ("Boards that must join again", &self.other_boards),
        ] {
            if !names.is_empty() {
                output.line(format_args!("{label}: {}", names.join(", ")));
            }
        }
        if let Some(board) = &self.board {
            board_report::write(board, output);
        }
        output.line("Nothing was changed, because this is a dry run");
    }
}
