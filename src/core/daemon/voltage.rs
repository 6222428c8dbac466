//! Reports a weak power supply on a Raspberry Pi, which is a common cause of corrupt SD cards.
//!
//! The kernel's hwmon device `rpi_volt` has an alarm file. It says whether the voltage has dropped
//! since the driver last asked the firmware, and reading it does not wait for the firmware.

use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::StreamExt as _;
use solder_base::types::scaled_timeout;
use solder_client::rpc::conditions::UNDER_VOLTAGE;

use super::service_status::ServiceStatus;

const HWMON_DIR: &str = "/sys/class/hwmon";

/// The driver overwrites the alarm at this interval.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long the warning outlasts the last drop. Drops are brief, and come with peaks of load.
const HOLD_TIME: Duration = Duration::from_secs(600);

/// The driver is a module, which may load after Solder has started.
const DRIVER_DELAY: Duration = Duration::from_secs(60);

/// Raises and clears the warning. Returns if the board has no such sensor.
pub(super) async fn watch(status: Rc<ServiceStatus>) {
    let Some(alarm) = wait_for_driver().await else { return };
    let mut ticks = Timer::interval(POLL_INTERVAL);
    let mut last_drop: Option<Instant> = None;

    loop {
        if has_content(&alarm, "1") {
            if last_drop.is_none() {
                status.report(UNDER_VOLTAGE.report(
                    "the supply voltage was too low in the last 10 minutes, which can corrupt the \
                     SD card",
                ));
            }
            last_drop = Some(Instant::now());
        } else if last_drop.is_some_and(|at| at.elapsed() >= scaled_timeout(HOLD_TIME)) {
            status.clear(UNDER_VOLTAGE);
            last_drop = None;
        }

        ticks.next().await;
    }
}

async fn wait_for_driver() -> Option<PathBuf> {
    if let Some(alarm) = find_alarm(Path::new(HWMON_DIR)) {
        return Some(alarm);
    }

    Timer::after(scaled_timeout(DRIVER_DELAY)).await;
    find_alarm(Path::new(HWMON_DIR))
}

fn find_alarm(hwmon_dir: &Path) -> Option<PathBuf> {
    let mut devices = fs::read_dir(hwmon_dir).ok()?.flatten().map(|entry| entry.path());
    let device = devices.find(|device| has_content(&device.join("name"), "rpi_volt"))?;
    Some(device.join("in0_lcrit_alarm"))
}

fn has_content(path: &Path, expected: &str) -> bool {
    fs::read_to_string(path).is_ok_and(|text| text.trim() == expected)
}
