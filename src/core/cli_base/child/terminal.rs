//! Restores the terminal after an interactive command was killed. A shell does that only for its
//! own children, so the user would be left without an echo.

use std::io::stdout;

use rustix::io::Errno;
use rustix::process::{getpgrp, test_kill_process_group};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

use super::signals::BlockedSignals;

pub(super) struct SavedTerminal(Termios);

impl SavedTerminal {
    /// Returns `None` in a pipeline or in the background, where another program owns the settings.
    pub(super) fn save() -> Option<SavedTerminal> {
        if tcgetpgrp(stdout()).ok()? != getpgrp() {
            return None;
        }
        tcgetattr(stdout()).ok().map(SavedTerminal)
    }

    /// Does nothing if another job has the terminal by now. Errors mean that the terminal is closed.
    pub(super) fn restore(&self) {
        let Ok(foreground) = tcgetpgrp(stdout()) else { return };

        // If the command was a shell, its own process group has taken the terminal.
        if foreground == getpgrp() || test_kill_process_group(foreground) == Err(Errno::SRCH) {
            // Otherwise SIGTTOU would suspend this process.
            let _blocked = BlockedSignals::new();
            let _ = tcsetpgrp(stdout(), getpgrp());
            let _ = tcsetattr(stdout(), OptionalActions::Now, &self.0);
        }
    }
}
