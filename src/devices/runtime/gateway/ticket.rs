//! Keeps a command that its client has abandoned from undoing a later command.
//!
//! A command can be delayed anywhere: in the network, in a proxy, or in a frozen board. No timeout
//! rules that out. So a client first asks for a *ticket*, which names the present moment, and sends
//! its command with it. The device's board compares that moment with the device's last command, and
//! may reject the command as *overtaken*. If the commands have merely overlapped, the client starts
//! again. Any command that a client gives after giving up comes after the ticket.
//!
//! ```text
//!   REVISION.MEMBER.TIME        1207.9f3c51a07e22d4b8.4611686104827511360
//! ```
//!
//! The time is on the clock of the member's process. Behind a load balancer, another board may
//! receive the ticket, and asks that member for its clock. The revision is for a command that goes
//! through the keys. Its write requires that `set` and `saved` have not changed since.

use std::time::{Duration, Instant};

use solder_base::types::{Compare, CompareResult, CompareValue, KeyRange, NodeId, Revision};
use solder_device_logic::call::ClockTime;
use solder_device_logic::{DeviceName, KeyPart};

use super::Gateway;
use crate::AgentHandle;

/// A moment at which a client still wanted to give its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub(super) revision: Revision,
    /// The earliest time at which it may have been issued. `None`: the ticket is void, because its
    /// board has restarted or does not respond.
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

impl Gateway<'_> {
    /// Returns the text of a new ticket, for a command that has already `waited`. The board stores
    /// nothing.
    pub fn issue_ticket(&self, waited: Duration) -> String {
        // A ticket from before the start would be void.
        let uptime = self.view.agent().map_or(self.view.0.calls.uptime(), AgentHandle::age);
        let age = if waited < uptime { waited } else { Duration::ZERO };

        let Revision(revision) = self.cluster().revision();
        let NodeId(member) = self.cluster().id();
        let ClockTime(time) = self.view.0.calls.clock().now();
        format!("{revision}.{member:x}.{}", time - age.as_micros() as u64)
    }

    /// Returns a ticket for a command that was given in this process, at this time.
    pub(crate) fn ticket_at(&self, issued_at: Instant) -> Ticket {
        Ticket { revision: self.cluster().revision(), issued_at: Some(issued_at) }
    }

    /// Reads the ticket of any board. Returns `None` if the text is malformed.
    pub async fn read_ticket(&self, text: &str) -> Option<Ticket> {
        let (revision, issuer, time) = parse(text)?;

        let asked_at = Instant::now();
        let clock = if issuer == self.cluster().id() {
            Some(self.view.0.calls.clock())
        } else {
            Box::pin(self.read_clock(issuer, self.cluster().call_timeouts().query)).await.ok()
        };
        let age = clock.and_then(|clock| clock.age_of(time));
        Some(Ticket { revision, issued_at: age.and_then(|age| asked_at.checked_sub(age)) })
    }
}

fn parse(text: &str) -> Option<(Revision, NodeId, ClockTime)> {
    let mut fields = text.trim().splitn(3, '.');
    let revision = Revision(fields.next()?.parse().ok()?);
    let issuer = NodeId(u64::from_str_radix(fields.next()?, 16).ok()?);
    let time = ClockTime(fields.next()?.parse().ok()?);
    Some((revision, issuer, time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_malformed_tickets() {
        assert_eq!(parse("7.1f.9\n"), Some((Revision(7), NodeId(31), ClockTime(9))));
        for malformed in ["", "7", "7.1", "7.g.1", "7.1.1.1", "7.1.-1"] {
            assert_eq!(parse(malformed), None, "{malformed}");
        }
    }
}
