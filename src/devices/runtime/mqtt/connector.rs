//! Connects to the broker, and paces the attempts after a failure. The publisher and the subscriber
//! each have their own connection.

use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_base::signal::within;
use solder_base::types::Backoff;

use super::Broker;
use super::error::SessionError;
use super::session::BrokerSession;

/// The time limit for connecting and logging in to the broker.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest pause before reconnecting.
const RETRY_MIN: Duration = Duration::from_secs(1);

/// Only a connection that lasts this long resets the pauses: some brokers accept every connection
/// and close it soon.
const LASTING_CONNECTION: Duration = Duration::from_secs(60);

pub(super) struct Connector {
    pub(super) broker: Broker,
    /// The index in `Broker::logins` of the credentials that the broker has accepted.
    login_index: usize,
}

impl Connector {
    pub(super) fn new(broker: Broker) -> Connector {
        Connector { broker, login_index: 0 }
    }

    /// Connects with a client ID that no other connection has.
    pub(super) async fn connect_with_random_id(&mut self) -> Result<BrokerSession, SessionError> {
        let id = format!("{:016x}", fastrand::u64(..));
        self.connect(&id, None).await
    }

    /// Connects to the broker. If it rejects the credentials, tries their other form (as written or
    /// percent-decoded), and keeps the one that works. `will` is the topic of the last will.
    ///
    /// `id` has 16 digits, because brokers need not accept a client ID of more than 23 characters.
    pub(super) async fn connect(
        &mut self,
        id: &str,
        will: Option<&str>,
    ) -> Result<BrokerSession, SessionError> {
        let client = format!("solder-{id}");
        let logins = self.broker.logins();
        // Without credentials, there is one anonymous attempt.
        let attempts = logins.len().max(1);

        for _ in 0..attempts {
            let login = logins.get(self.login_index);
            let opening = BrokerSession::open(&self.broker, login, &client, will);
            match within(CONNECT_TIMEOUT, opening).await {
                Some(Err(SessionError::LoginRejected)) => {
                    self.login_index = (self.login_index + 1) % attempts;
                }
                Some(opened) => return opened,
                None => return Err(SessionError::ConnectTimeout(CONNECT_TIMEOUT)),
            }
        }

        Err(SessionError::LoginRejected)
    }
}

/// Pauses and log intervals grow, because a broker may be offline for weeks.
pub(super) struct Retries {
    backoff: Backoff,
    log_limit: RateLimit<String>,
}

impl Retries {
    pub(super) fn new(pause_max: Duration) -> Retries {
        Retries { backoff: Backoff::new(RETRY_MIN, pause_max), log_limit: RateLimit::backing_off() }
    }

    pub(super) fn session_ended(&mut self, connected_at: Instant) {
        if connected_at.elapsed() > LASTING_CONNECTION {
            self.backoff.reset();
            self.log_limit = RateLimit::backing_off();
        }
    }

    pub(super) fn may_log(&mut self, error: &SessionError) -> bool {
        self.log_limit.try_acquire_for(error.to_string(), Instant::now()).is_some()
    }

    /// The jitter keeps two boards that took over at the same moment from colliding again.
    pub(super) fn next_pause(&mut self) -> Duration {
        let jitter = 0.75 + fastrand::f64() / 2.0;
        self.backoff.next_pause().mul_f64(jitter)
    }
}
