//! A board that cannot serve before its operator does something, such as one whose URL has expired or that was removed from its cluster.
//!
//! As a service it does not end: the service manager would start it again every few seconds, for ever. It says what to do, to clients and
//! in `systemctl status`, and ends after a long pause, so that it is started for another try.
//!
//! ```text
//!   serve --Trouble--> the same program anew, with the reason in REASON --> answers clients --pause--> ends, and is started
//! ```
//!
//! The program begins anew because what has served may still hold its addresses, its files and its memory.

use std::{env, os::unix::process::CommandExt as _, process::Command, time::Duration};

use async_io::Timer;
use futures_lite::future;

use super::{Doors, notify, signals, waiting::Waiting};
use crate::{config::Settings, member::Failure, signal::within};

/// Seconds, a blank, and the reason.
const REASON: &str = "SOLDER_HELD_FOR";

/// Most of what is wrong has to be corrected on this board.
const PAUSE: Duration = Duration::from_secs(1800);

/// `solder member add`, which another member is to run, may be the next command.
const PAUSE_FOR_MEMBERS: Duration = Duration::from_secs(60);

/// Why a board does not serve.
pub(super) struct Trouble {
    /// One line that says what to do.
    why: String,
    /// When another try may help. `None`: at once.
    pause: Option<Duration>,
}

impl Trouble {
    pub(super) fn lasting(why: String) -> Trouble {
        Trouble { why, pause: Some(PAUSE) }
    }

    /// The members do not know this board.
    pub(super) fn unknown(why: String) -> Trouble {
        Trouble { why, pause: Some(PAUSE_FOR_MEMBERS) }
    }

    /// Returns why the process ends, unless it begins anew to wait.
    pub(super) fn end(self) -> String {
        let Some(pause) = self.pause.filter(|_| notify::is_heard()) else { return self.why };
        // An upgrade may have replaced the file.
        let program = env::current_exe().ok().filter(|program| program.exists());
        let error = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()))
            .args(env::args_os().skip(1))
            .env(REASON, format!("{} {}", pause.as_secs(), self.why))
            .exec();
        log::debug!("cannot begin anew: {error}");
        self.why
    }
}

impl From<Failure> for Trouble {
    fn from(Failure { why, is_lasting }: Failure) -> Trouble {
        Trouble { why, pause: is_lasting.then_some(PAUSE) }
    }
}

impl From<String> for Trouble {
    fn from(why: String) -> Trouble {
        Trouble { why, pause: None }
    }
}

/// How long this process is to wait, and why. `None`: it is to serve.
pub(super) fn reason() -> Option<(Duration, String)> {
    let reason = env::var(REASON).ok()?;
    let (seconds, why) = reason.split_once(' ')?;
    Some((Duration::from_secs(seconds.parse().ok()?), why.to_owned()))
}

/// Answers clients until the pause is over, or the process is told to end.
pub(super) fn wait(settings: &Settings, pause: Duration, why: &str) -> Result<(), String> {
    let doors = Doors::bind(settings)?;
    let waiting = Waiting::at(&doors, settings);
    waiting.say(why);
    notify::held(why);
    log::error!("{why}; the next try is in {} min, or at `systemctl restart solder`", pause.as_secs() / 60);
    waiting.during(within(pause, future::or(signals::wait(), show_life())));
    notify::stopping();
    Ok(())
}

/// Nothing runs that could hang.
async fn show_life() {
    let Some(interval) = notify::watchdog_interval() else { return future::pending().await };
    loop {
        notify::alive();
        Timer::after(interval).await;
    }
}
