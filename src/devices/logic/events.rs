//! Turns the registry's changes into the events of one client: one event for each change that the
//! client can see.
//!
//! The registry has only the newest state of a device, and marks it as changed for every key. So:
//!
//! - A state that equals the previous event is dropped.
//! - A command passes through `wanted` on its way to the hardware. That step becomes an event only
//!   if it lasts for `COMMAND_TIME`.
//! - A press can end before the client's turn comes. It is restored from the report's count.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use crate::summary::{DeviceSummary, SwitchState};
use crate::{ChangeLog, DeviceName, DeviceRegistry, DeviceState, Level};

/// Longer than a command normally takes, also if it runs a program on another board.
const COMMAND_TIME: Duration = Duration::from_secs(2);

/// The most presses that one update restores. It bounds the events for a line that oscillates.
const RESTORED_PRESSES_MAX: u64 = 16;

#[derive(Debug, PartialEq)]
pub enum DeviceEvent {
    Put(Box<DeviceState>),
    Delete,
}

/// What one client knows. It needs a pointer for each device, however far the client is behind.
#[derive(Default)]
pub struct EventFilter {
    /// The state in each device's last event, sorted by device. Clients that have received the same
    /// state share its summary.
    known: Vec<Rc<DeviceSummary>>,
    /// The devices whose `wanted` is held back, and until when.
    held: BTreeMap<Rc<DeviceName>, Duration>,
}

impl EventFilter {
    /// Returns the events for a device that may have changed. `now` is on any monotonic clock.
    pub fn update(
        &mut self,
        now: Duration,
        name: &DeviceName,
        log: &ChangeLog,
        registry: &DeviceRegistry,
    ) -> Vec<DeviceEvent> {
        let held_until = self.held.remove(name).unwrap_or(now + COMMAND_TIME);
        let position = self.known.binary_search_by(|known| (*known.device).cmp(name));
        let (known, current) = match (position, log.summary(name, registry)) {
            (Ok(index), Some(current)) => (&mut self.known[index], current),
            (Ok(index), None) => {
                self.known.remove(index);
                return vec![DeviceEvent::Delete];
            }
            (Err(index), Some(current)) => {
                self.known.insert(index, current);
                return puts(name, &[], registry);
            }
            (Err(_), None) => return Vec::new(),
        };

        let missed = missed_levels(known.switch, current.switch);
        if missed.is_empty() && known.reading == current.reading {
            if known.whole == current.whole {
                *known = current;
                return Vec::new();
            }
            if current.has_wanted && !known.has_wanted && now < held_until {
                Rc::make_mut(known).switch = current.switch;
                self.held.insert(current.device.clone(), held_until);
                return Vec::new();
            }
        }

        *known = current;
        puts(name, &missed, registry)
    }

    /// Returns the device that next needs an `update` even if it does not change, and when.
    pub fn next_update(&self) -> Option<(&Rc<DeviceName>, Duration)> {
        self.held.iter().map(|(name, &until)| (name, until)).min_by_key(|&(_, until)| until)
    }

    /// The devices that exist, as far as the client knows.
    pub fn devices(&self) -> impl Iterator<Item = &DeviceName> {
        self.known.iter().map(|known| &*known.device)
    }
}

/// Returns an event for each missed level, and then one for the device's current state.
fn puts(name: &DeviceName, missed: &[Level], registry: &DeviceRegistry) -> Vec<DeviceEvent> {
    let Some(state) = registry.state(name) else { return Vec::new() };

    let mut events = Vec::new();
    for level in missed {
        let earlier = DeviceState { state: level.to_string(), ..state.clone() };
        events.push(DeviceEvent::Put(Box::new(earlier)));
    }
    events.push(DeviceEvent::Put(Box::new(state)));
    events
}

/// Returns the levels that a switch has had between two states. The presses during an outage are
/// left out, because a client would act on them too late.
fn missed_levels(before: Option<SwitchState>, after: Option<SwitchState>) -> Vec<Level> {
    let (Some(before), Some(after)) = (before, after) else { return Vec::new() };
    if before.series != after.series {
        return Vec::new();
    }

    let presses = after.presses.saturating_sub(before.presses).min(RESTORED_PRESSES_MAX);
    let mut levels = Vec::new();
    for _ in 0..presses {
        levels.extend([Level::OFF, Level::ON]);
    }

    // The client has the first level, and the last level is in the new state.
    if after.is_on {
        levels.pop();
    }
    if !before.is_on && !levels.is_empty() {
        levels.remove(0);
    }
    levels
}

#[cfg(test)]
mod tests {
    use solder_base::types::Revision;

    use super::*;
    use crate::controller::Changes;
    use crate::{KeyPart, ListedDevice, Report};

    /// A client of the device `hall/lamp`, which starts off.
    struct Client {
        registry: DeviceRegistry,
        log: ChangeLog,
        filter: EventFilter,
        now: Duration,
    }

    fn lamp() -> DeviceName {
        DeviceName::new("hall", "lamp")
    }

    fn report(state: &str, presses: u64) -> Report {
        let device = ListedDevice {
            line: "GPIO17".into(),
            direction: "output".into(),
            ..ListedDevice::default()
        };
        Report { state: state.into(), presses, device, ..Report::default() }
    }

    impl Client {
        fn new() -> Client {
            let registry = DeviceRegistry::new(Some("hall"));
            let mut client = Client {
                registry,
                log: ChangeLog::default(),
                filter: EventFilter::default(),
                now: Duration::ZERO,
            };
            assert_eq!(client.receive(report("off", 0)), "off");
            client
        }

        fn receive(&mut self, report: Report) -> String {
            self.registry
                .set_local_reports(Changes::complete([("lamp".to_owned(), report)].into()));
            self.events()
        }

        fn write_command(&mut self, revision: i64) -> String {
            self.registry.apply_key(&lamp(), Revision(revision), KeyPart::Set, Some(b"on"));
            self.events()
        }

        fn events(&mut self) -> String {
            let describe = |event| match event {
                DeviceEvent::Put(state) if state.wanted.is_some() => "wanted".to_owned(),
                DeviceEvent::Put(state) => state.state,
                DeviceEvent::Delete => "deleted".to_owned(),
            };
            self.log.record(self.registry.take_changed(), &self.registry);
            let events = self.filter.update(self.now, &lamp(), &self.log, &self.registry);
            events.into_iter().map(describe).collect::<Vec<_>>().join(" ")
        }
    }

    #[test]
    fn restores_the_presses_between_two_states() {
        let mut client = Client::new();

        assert_eq!(client.receive(report("off", 1)), "on off");
        assert_eq!(client.receive(report("on", 2)), "on");
        assert_eq!(client.receive(report("on", 3)), "off on");
        assert_eq!(client.receive(report("off", 4)), "off on off");
        assert_eq!(client.receive(report("on", 6)), "on off on");
        assert_eq!(client.receive(report("off", 6)), "off");
        assert_eq!(client.receive(report("off", 6)), "");
        assert_eq!(client.receive(report("off", u64::MAX)), ["on off"; 16].join(" "));
    }

    #[test]
    fn restores_no_presses_from_an_outage_or_a_restart() {
        let mut client = Client::new();

        assert_eq!(client.receive(Report { late: 1, ..report("off", 5) }), "");
        assert_eq!(client.receive(Report { late: 1, ..report("off", 6) }), "on off");
        assert_eq!(client.receive(report("off", 0)), "");
        assert_eq!(client.receive(report("unknown", 0)), "unknown");
        assert_eq!(client.receive(report("off", 3)), "off");
    }

    #[test]
    fn a_command_is_an_event_only_if_it_keeps_waiting() {
        let mut client = Client::new();

        assert_eq!(client.write_command(7), "");
        assert_eq!(client.receive(Report { set: 7, ..report("on", 1) }), "on");
        assert_eq!(client.filter.next_update(), None);

        assert_eq!(client.write_command(9), "");
        assert_eq!(client.filter.next_update(), Some((&Rc::new(lamp()), COMMAND_TIME)));
        client.now = COMMAND_TIME;
        assert_eq!(client.events(), "wanted");
        assert_eq!(client.filter.next_update(), None);
    }

    #[test]
    fn a_removed_device_is_deleted_once() {
        let mut client = Client::new();
        client.registry.set_local_reports(Changes::complete(BTreeMap::new()));

        assert_eq!(client.events(), "deleted");
        assert_eq!(client.events(), "");
    }

    #[test]
    fn clients_share_the_summary_of_a_state() {
        let mut client = Client::new();
        let mut other = EventFilter::default();

        other.update(client.now, &lamp(), &client.log, &client.registry);
        assert!(Rc::ptr_eq(&client.filter.known[0], &other.known[0]));

        // The other client falls behind, and still gets the press.
        assert_eq!(client.receive(report("off", 1)), "on off");
        assert_eq!(other.update(client.now, &lamp(), &client.log, &client.registry).len(), 2);
        assert!(Rc::ptr_eq(&client.filter.known[0], &other.known[0]));
    }

    #[test]
    fn the_time_of_a_report_is_no_change() {
        let mut client = Client::new();

        let later = Report { time: "2026-01-01T00:00:01Z".into(), ..report("off", 0) };
        client.registry.set_local_reports(Changes::complete([("lamp".to_owned(), later)].into()));
        assert!(client.registry.take_changed().is_empty());
    }
}
