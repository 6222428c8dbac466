//! Keeps a command that its client has abandoned from undoing a later command.
//!
//! A command can be delayed anywhere: in the network, in a proxy, or in a frozen board. No timeout
//! rules that out. So a client first asks for a *ticket*, which names the present moment, and sends
//! its command with it. If the device has had a command since, this command is *overtaken*, and is
//! rejected. A client that still waits then starts again. Any command that a client gives after
//! giving up comes after the ticket.
//!
//! - For a device of this board, the agent compares the ticket's time with that of the device's
//!   last command. Both come from one monotonic clock.
//! - For any other device, the write requires that `set` and `saved` have not changed since the
//!   ticket's revision. A command that was given on the device's own board changes `saved`. Until
//!   that write is committed, that board itself drops what is written to `set`.
//!
//! ```text
//!   REVISION.PROCESS.MICROSECONDS        1207.9f3c51a07e22d4b8.86400123456
//! ```

use std::time::{Duration, Instant};

use solder_base::types::{Compare, CompareResult, CompareValue, KeyRange, Revision};
use solder_device_logic::{DeviceName, KeyPart};

/// A moment at which a client still wanted to give its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub(super) revision: Revision,
    /// `None` if another process has issued the ticket, as can happen behind a load balancer.
    pub(crate) issued_at: Option<Instant>,
}

impl Ticket {
    /// The conditions under which the device has had no command since this ticket.
    pub(super) fn conditions(self, device: &DeviceName) -> [Compare; 2] {
        [KeyPart::Set, KeyPart::Saved].map(|part| Compare {
            range: KeyRange::single(device.key(&part)),
            result: CompareResult::Less,
            value: CompareValue::Mod(Revision(self.revision.0.saturating_add(1))),
        })
    }
}

/// Writes and reads the tickets of this process. It stores none.
pub(crate) struct TicketIssuer {
    process: u64,
    started_at: Instant,
}

impl TicketIssuer {
    pub(crate) fn new() -> TicketIssuer {
        TicketIssuer { process: fastrand::u64(..), started_at: Instant::now() }
    }

    pub(super) fn issue(&self, Revision(revision): Revision) -> String {
        format!("{revision}.{:x}.{}", self.process, self.started_at.elapsed().as_micros())
    }

    pub(super) fn parse(&self, text: &str) -> Option<Ticket> {
        let mut fields = text.trim().splitn(3, '.');
        let revision = Revision(fields.next()?.parse().ok()?);
        let process = u64::from_str_radix(fields.next()?, 16).ok()?;
        let uptime = Duration::from_micros(fields.next()?.parse().ok()?);

        let is_own = process == self.process && uptime <= self.started_at.elapsed();
        Some(Ticket { revision, issued_at: is_own.then(|| self.started_at + uptime) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_issuer_knows_the_time_of_a_ticket() {
        let issuer = TicketIssuer::new();
        let text = issuer.issue(Revision(7));

        assert!(issuer.parse(&text).unwrap().issued_at.is_some_and(|at| at <= Instant::now()));
        let foreign = Ticket { revision: Revision(7), issued_at: None };
        assert_eq!(TicketIssuer::new().parse(&text), Some(foreign));

        let future = format!("7.{:x}.{}", issuer.process, u64::MAX);
        assert_eq!(issuer.parse(&future), Some(foreign));
        for malformed in ["", "7", "7.1", "7.g.1", "7.1.1.1", "7.1.-1"] {
            assert_eq!(issuer.parse(malformed), None, "{malformed}");
        }
    }
}
