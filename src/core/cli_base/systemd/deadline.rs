//! Decides when to stop waiting for a restarted server. The caller supplies the time.

use std::time::Duration;

use super::poll::WaitError;

/// A server that has reported readiness should respond. So polling fails once requests have failed
/// for this long without a success in between.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(30);

/// A poll after which the wait is not over. Each variant holds a text for the user.
pub(super) enum NotReady {
    /// The server is starting or waiting. The reason may be empty.
    Waiting(String),
    /// The request failed.
    NoResponse(String),
}

pub(super) struct Deadline {
    /// The limit for the whole wait.
    timeout: Option<Duration>,
    failing_since: Option<Duration>,
}

impl Deadline {
    pub(super) fn new(timeout: Option<Duration>) -> Deadline {
        Deadline { timeout, failing_since: None }
    }

    /// Returns the reason to keep waiting, which may be empty, or the error to give up with.
    /// `elapsed` is the time since the wait began.
    pub(super) fn check(&mut self, poll: NotReady, elapsed: Duration) -> Result<String, WaitError> {
        let reason = match poll {
            NotReady::Waiting(reason) => {
                self.failing_since = None;
                reason
            }
            NotReady::NoResponse(reason) => {
                let since = *self.failing_since.get_or_insert(elapsed);
                if elapsed > since + UNRESPONSIVE_MAX {
                    return Err(WaitError::Unresponsive { reason });
                }
                String::new()
            }
        };

        match self.timeout {
            Some(timeout) if elapsed > timeout => Err(WaitError::TimedOut { timeout, reason }),
            _ => Ok(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn refused() -> NotReady {
        NotReady::NoResponse("refused".into())
    }

    fn no_leader() -> NotReady {
        NotReady::Waiting("no leader".into())
    }

    #[test]
    fn a_response_resets_the_unresponsive_timer() {
        let mut deadline = Deadline::new(None);
        assert!(deadline.check(refused(), SECOND).is_ok());
        assert!(deadline.check(no_leader(), 2 * SECOND).is_ok());
        assert!(deadline.check(refused(), 100 * SECOND).is_ok());
        assert!(deadline.check(refused(), 130 * SECOND).is_ok());

        let error = deadline.check(refused(), 131 * SECOND).unwrap_err();
        assert!(error.to_string().ends_with("does not respond: refused"));
    }

    #[test]
    fn only_a_wait_with_a_timeout_gives_up_on_a_slow_server() {
        let check = |timeout, elapsed| Deadline::new(timeout).check(no_leader(), elapsed);
        assert_eq!(check(None, 86_400 * SECOND).unwrap(), "no leader");
        assert_eq!(check(Some(600 * SECOND), 600 * SECOND).unwrap(), "no leader");

        let error = check(Some(600 * SECOND), 601 * SECOND).unwrap_err();
        assert!(error.to_string().ends_with("after 10 min: no leader"));
    }
}
