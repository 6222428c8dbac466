//! The additional faults of the runs with [`Forms::Outages`](super::settings::Forms::Outages).

use crate::sim::board::SENSOR_INTERVAL;
use crate::sim::process::{Exit, SHORT_DOWNTIME};
use crate::sim::{FAULT_PHASE, World};
use crate::time::secs;

impl World {
    /// The first board dies twice, for longer than its reports last. The second board, whose boiler
    /// can be an alert switch, keeps restarting and losing its sensor.
    pub(super) fn schedule_outages(&mut self) {
        for earliest in [secs(8), FAULT_PHASE] {
            let delay = earliest + self.random_duration(secs(8));
            self.schedule(delay, |world| world.exit_process(0, Exit::PowerCut, secs(20)));
        }

        self.schedule_repeatedly(secs(65), secs(15), |world| {
            let temperature = world.boards[1].temperature.take();
            world.schedule(SENSOR_INTERVAL, move |world| world.boards[1].temperature = temperature);
        });

        self.schedule_repeatedly(secs(65), secs(18), |world| {
            if world.rng.bool() {
                world.request_stop(1, SHORT_DOWNTIME);
            } else {
                world.exit_process(1, Exit::Crash, SHORT_DOWNTIME);
            }
        });
    }
}
