//! Decides when to stop waiting for a restarted server. The caller supplies the time.

use std::time::Duration;

/// A server that has reported readiness should respond. So polling fails once requests have failed
/// for this long without a success in between.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(30);

pub(super) struct Deadline {
    /// The limit for the whole wait.
    timeout: Option<Duration>,
    failing_since: Option<Duration>,
}

impl Deadline {
    pub(super) fn new(timeout: Option<Duration>) -> Deadline {
        Deadline { timeout, failing_since: None }
    }

    /// Takes the result of one poll: a reason to keep waiting, or the error of a failed request.
    /// Returns that reason, which may be empty, or the error to give up with. `elapsed` is the time
    /// since the wait began.
    pub(super) fn check(
        &mut self,
        poll: Result<String, String>,
        elapsed: Duration,
    ) -> Result<String, String> {
        self.failing_since = poll.is_err().then(|| self.failing_since.unwrap_or(elapsed));
        if let (Err(error), Some(since)) = (&poll, self.failing_since)
            && elapsed > since + UNRESPONSIVE_MAX
        {
            return Err(format!("the service is running but does not respond: {error}"));
        }
        let reason = poll.unwrap_or_default();
        let Some(timeout) = self.timeout.filter(|timeout| elapsed > *timeout) else {
            return Ok(reason);
        };
        let details = if reason.is_empty() { "see `journalctl --unit=solder`" } else { &reason };
        Err(format!("the server is not ready after {} min: {details}", timeout.as_secs() / 60))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_response_resets_the_unresponsive_timer() {
        let mut deadline = Deadline::new(None);
        assert!(deadline.check(Err("refused".into()), SECOND).is_ok());
        assert!(deadline.check(Ok("no leader".into()), 2 * SECOND).is_ok());
        assert!(deadline.check(Err("refused".into()), 100 * SECOND).is_ok());
        assert!(deadline.check(Err("refused".into()), 130 * SECOND).is_ok());
        let error = deadline.check(Err("refused".into()), 131 * SECOND);
        assert!(error.is_err_and(|error| error.ends_with("does not respond: refused")));
    }

    #[test]
    fn only_a_wait_with_a_timeout_gives_up_on_a_slow_server() {
        let check =
            |timeout, elapsed| Deadline::new(timeout).check(Ok("no leader".into()), elapsed);
        assert_eq!(check(None, 86_400 * SECOND).as_deref(), Ok("no leader"));
        assert_eq!(check(Some(600 * SECOND), 600 * SECOND).as_deref(), Ok("no leader"));
        let error = check(Some(600 * SECOND), 601 * SECOND);
        assert!(error.is_err_and(|error| error.ends_with("after 10 min: no leader")));
    }
}
