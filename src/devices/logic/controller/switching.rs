//! Runs the outputs: passes readings to their rules and limits, starts their drivers, and shuts
//! them down. `bugs` enables deliberate faults for tests.

use std::time::Duration;

use super::Controller;
use super::common::{Deadlines, Timing};
use super::conditions::WallClock;
use super::device::Feature;
use super::interface::Effect;
use super::output::{MissedRule, Output};
use crate::{DeviceBug, DeviceName, EffectError};

impl Controller {
    /// Decides which outputs to drive, in three passes: apply each output's timers and automations,
    /// resolve the interlocks, and emit a `Drive` effect for each output that needs one.
    pub(super) fn poll_outputs(&mut self, timer: &mut Deadlines) {
        if self.config.bugs.has(DeviceBug::ControlWaitsForDisk) {
            self.devices.wake_all();
            if self.state_files.is_busy() {
                return;
            }
        }

        if self.keys.take_consumers_changed() {
            self.devices.find_switch_cycles(self.keys.consumers());
        }
        self.apply_rules();

        // Each round carries a change of trust one step along a chain of virtual switches.
        for _ in 0..self.devices.len() {
            if !self.update_virtual_switches(timer.now()) {
                break;
            }
            self.apply_rules();
        }

        self.effects.extend(self.restart_record.poll(&mut self.devices, self.is_stopping));
        let cleared = self.resolve_interlocks(timer.now());
        self.start_drivers(&cleared);
    }

    /// Returns the interlocked outputs that may be on.
    fn resolve_interlocks(&mut self, now: Duration) -> Vec<String> {
        let mut shared_timer = Deadlines::new(now);
        let cleared = self.devices.interlocks().resolve(&mut shared_timer);

        if let Some(at) = shared_timer.next_wakeup() {
            for (_, device, timer) in self.devices.visit() {
                if device.interlock_group().is_some() {
                    timer.wake_at(at);
                }
            }
        }
        cleared
    }

    fn apply_rules(&mut self) {
        self.read_inputs();
        self.wake_readers();

        for (_, device, timer) in self.devices.visit() {
            device.poll_output(&self.readings, &self.link, timer);
            self.is_changed |= device.output_mut().is_some_and(Output::take_windows_changed);
        }

        self.readings.mark_seen();
    }

    /// Brings the readings of this board's own devices up to date, and forgets those that no
    /// output needs.
    fn read_inputs(&mut self) {
        let Controller { config, devices, readers, readings, .. } = self;
        let value_of = |name: &str| devices.value(name);

        if devices.are_all_awake() {
            // This includes the inputs that do not exist.
            readings.read_local(&config.board, readers.inputs(), value_of);
            readings.forget_unused(readers);
        } else {
            let awake = devices.awake().map(|(_, device)| device.name());
            readings.read_local(&config.board, awake.filter(|it| readers.is_read(it)), value_of);
        }
    }

    /// Like `read_inputs`, for only the devices in the limit of this output.
    pub(super) fn read_limit_inputs(&mut self, name: &str) {
        if let Some(output) = self.devices.output(name) {
            self.readings.read_local(&self.config.board, output.limit_inputs(), |name| {
                self.devices.value(name)
            });
        }
    }

    /// Brings the trust in all virtual switches up to date. Returns whether any has changed.
    fn update_virtual_switches(&mut self, now: Duration) -> bool {
        let changed = self.devices.update_trust(self.link.has_synced(), self.config.bugs);

        for name in &changed {
            self.observe_local(now, name, Timing::Late);
        }
        self.devices.update_caveats(&self.readings) || !changed.is_empty()
    }

    /// Applies the limits that read a device between two polls, so that even a short trip cancels a
    /// manual "on". The next poll schedules the wakeups.
    pub(super) fn enforce_limits(&mut self, now: Duration, input: &DeviceName) {
        for name in self.readers.outputs_of(input) {
            self.read_limit_inputs(&name);
            if let Some(output) = self.devices.output_mut(&name) {
                output.enforce_limit(&self.readings, &mut Deadlines::new(now));
            }
        }
    }

    /// `cleared` names the outputs that their interlock allows to be on.
    fn start_drivers(&mut self, cleared: &[String]) {
        for (name, device, timer) in self.devices.visit() {
            // A free line (a device that the config does not name) is not opened while the board is
            // still claiming its first command in the cluster, so that it starts with the right
            // level.
            let is_unopened = device.level().is_none() && !self.config.devices.contains_key(name);
            let awaits_claim = is_unopened && device.is_claiming();
            if awaits_claim {
                continue;
            }

            let is_cleared = cleared.contains(name);
            if let Some(level) =
                device.start_drive(is_cleared, self.readings.clock(), self.is_stopping, timer)
            {
                self.effects.push(Effect::Drive(name.clone(), level));
            }
        }
    }

    /// The driver has finished [`Effect::Drive`].
    pub fn driven(&mut self, now: Duration, name: &str, result: Result<(), EffectError>) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some((level, timing)) = device.finish_drive(now, &result) else { return };
        if timing == Timing::Late {
            self.readings.mark_late();
        }

        if let Err(error) = result
            && !level.is_on()
        {
            self.devices.interlocks().drop_blocked_requests(now, name, error);
        }
        self.observe_local(now, name, timing);
    }

    /// Prepares for the end of the process. Call `poll` as usual until [`Controller::has_stopped`].
    pub fn stop(&mut self) {
        self.is_stopping = true;
        for device in self.devices.values_mut() {
            device.shut_down();
        }
    }

    /// Tells whether all outputs that need it are safe or have failed, and whether their state is
    /// saved.
    pub fn has_stopped(&self) -> bool {
        self.is_stopping
            && self.devices.outputs().all(Output::is_ready_to_exit)
            && !self.state_files.is_busy()
            && !self.guards.is_busy()
            && !self.restart_record.is_busy()
    }

    /// Tells whether an output's failsafe depends on noticing an outage promptly.
    pub fn has_timed_failsafe(&self) -> bool {
        self.devices.outputs_with(Feature::TimedFailsafe).next().is_some()
    }

    /// Tells whether the time of day is of use: for a window, or to show when something ends.
    pub fn has_schedules(&self) -> bool {
        self.devices.outputs_with(Feature::UsesClock).next().is_some()
    }

    /// Tells whether a rule or a limit needs a trusted clock in order to work.
    pub fn has_windows(&self) -> bool {
        self.devices.outputs_with(Feature::Window).next().is_some()
    }

    /// The rules that do not ask for this output although they are due, or were.
    pub fn missed_rules(&self, name: &str) -> Vec<MissedRule> {
        self.devices.output(name).map(Output::missed_rules).unwrap_or_default()
    }

    /// Call this before each `poll`, so that a jump of the clock is noticed.
    pub fn set_wall_clock(&mut self, clock: WallClock) {
        if self.readings.set_clock(clock) {
            // Until the first sync, any output may turn out to have a window.
            let has_synced = self.link.has_synced();
            self.devices.wake_if(|it| !has_synced || it.output().is_some_and(Output::uses_clock));
        }
    }
}
