//! Polls the restarted service until the server reaches the state that a command waits for.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use solder_base::system::served;
use solder_client::client::{Client, ClientError, Endpoint, Options};
use solder_server::config::Settings;

use super::{Restart, State, Unit};

const PAUSE: Duration = Duration::from_millis(300);

/// A server that has reported readiness should respond. So a failed request is fatal once this long has passed since
/// the first failed request.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The result of one poll of the server.
pub(crate) enum Answer<T> {
    /// Keep waiting, for this reason.
    NotYet(String),
    Done(T),
    /// Waiting cannot help, for this reason.
    Refused(String),
}

/// A client of the service's server.
pub(crate) fn client(settings: &Settings) -> Result<Client, String> {
    let address = served::from_here(&settings.listen_client)
        .ok_or("the service serves no clients: see --listen-client-urls")?;
    let endpoint: Endpoint = address.to_string().parse()?;
    Ok(Client::new(Options::new(vec![endpoint])))
}

/// Calls `ask` until it returns `Done`. Calls `tell` with the reason for waiting whenever that reason changes.
///
/// Fails if the service fails, `ask` returns `Refused`, or requests still fail `SILENCE_MAX` after the first failure.
pub(crate) fn until<T>(
    unit: &Unit,
    restart: &Restart,
    ask: impl AsyncFn() -> Result<Answer<T>, ClientError>,
    mut tell: impl FnMut(&str),
) -> Result<T, String> {
    let mut told = String::new();
    let mut silent_since = None;
    loop {
        let why = match unit.state(restart)? {
            State::Restarting => String::new(),
            State::Starting(why) => why,
            State::Failed(why) if why.is_empty() => {
                return Err("the service does not start: `journalctl --unit=solder` says why".to_owned());
            }
            State::Failed(why) => return Err(why),
            State::Ready => match async_io::block_on(ask()) {
                Ok(Answer::Done(done)) => return Ok(done),
                Ok(Answer::Refused(why)) => return Err(why),
                Ok(Answer::NotYet(why)) => why,
                Err(error) => {
                    if silent_since.get_or_insert_with(Instant::now).elapsed() > SILENCE_MAX {
                        return Err(format!("the service runs, but does not answer: {error}"));
                    }
                    String::new()
                }
            },
        };
        if !why.is_empty() && why != told {
            tell(&why);
            told = why;
        }
        sleep(PAUSE);
    }
}
