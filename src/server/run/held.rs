//! Handles errors that only an operator can fix, such as an expired invite URL or removal from the cluster.
//!
//! Under a service manager the process does not exit right away, because it would be restarted every few seconds
//! forever. Instead it reports the fix to clients and in `systemctl status`. After a long pause it exits, and the
//! restart is the next attempt.
//!
//! ```text
//!   serve --ServeError--> re-exec with REASON_VARIABLE set --> reports it to clients --pause--> exits, is restarted
//! ```
//!
//! The process re-executes itself because the failed server may still hold its sockets, files and memory.

use std::{env, os::unix::process::CommandExt as _, process::Command, time::Duration};

use async_io::Timer;
use futures_lite::future;
use solder_base::signal::within;
use solder_node::member::Failure;

use super::{Doors, notify, signals, waiting::Waiting};
use crate::config::Settings;

/// The environment variable that survives the re-exec. It holds the pause in seconds, a space, and the reason.
const REASON: &str = "SOLDER_HELD_FOR";

/// The default pause. It is long, because most problems need a manual fix on this board.
const PAUSE: Duration = Duration::from_secs(1800);

/// The pause if the cluster does not know this board. The operator may be about to run `solder member add` elsewhere.
const PAUSE_FOR_MEMBERS: Duration = Duration::from_secs(60);

/// An error that keeps the board from serving.
pub(super) struct Trouble {
    /// One line that includes the fix.
    why: String,
    /// How long to wait before the next attempt. With `None`, the process exits immediately.
    pause: Option<Duration>,
}

impl Trouble {
    /// An error that only an operator can fix.
    pub(super) fn lasting(why: String) -> Trouble {
        Trouble { why, pause: Some(PAUSE) }
    }

    /// The error for a board that the cluster's members do not know.
    pub(super) fn unknown(why: String) -> Trouble {
        Trouble { why, pause: Some(PAUSE_FOR_MEMBERS) }
    }

    /// Re-executes the process to wait, if there is a pause and a service manager. Otherwise returns the error message.
    pub(super) fn end(self) -> String {
        let Some(pause) = self.pause.filter(|_| notify::is_heard()) else { return self.why };
        // An upgrade may have replaced the executable.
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

/// Returns the pause and the reason if this process was re-executed to wait, or `None` if it should serve.
pub(super) fn reason() -> Option<(Duration, String)> {
    let reason = env::var(REASON).ok()?;
    let (seconds, why) = reason.split_once(' ')?;
    Some((Duration::from_secs(seconds.parse().ok()?), why.to_owned()))
}

/// Reports the error to clients until the pause is over or a stop signal arrives.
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

/// Pings the systemd watchdog unconditionally, because nothing is running that could hang.
async fn show_life() {
    let Some(interval) = notify::watchdog_interval() else { return future::pending().await };
    loop {
        notify::alive();
        Timer::after(interval).await;
    }
}
