//! The demo's example house: simulated devices for each board, their labels and their automations.
//!
//! Each board has a lamp and a button. The first three boards also have more outputs and a
//! temperature sensor. The sensor reads a file that this process writes.

use std::f64::consts::PI;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use solder_base::logging;

use super::layout::member_name;

/// How often the sensor readings are updated.
const SENSOR_INTERVAL: Duration = Duration::from_secs(10);

const DAY_S: i64 = 86_400;

/// Settings shared by all boards. mDNS and DNS are off because the demo's service is simulated. The
/// clock is trusted because the demo runs on a desktop.
const COMMON_CONFIG: &str = r#"location = "51.48, 0"
trust-clock = true
no-mdns = true
dns = "off"

[devices.lamp]
line = "GPIO17"
direction = "output"

[devices.button]
line = "GPIO27"

[service.music]
port = 6600
check = "off"
"#;

struct ExampleBoard {
    /// Config for the devices other than the lamp, the button and the sensor.
    config: &'static str,
    /// Names of devices, with their labels.
    labels: &'static [(&'static str, &'static str)],
    climate: Climate,
}

/// The daily course of a simulated temperature.
struct Climate {
    mean: f64,
    amplitude: f64,
    warmest_hour: f64,
}

const BOARDS: [ExampleBoard; 3] = [
    ExampleBoard {
        config: "[devices.worktop]\npwm = \"pwmchip0:0\"\n",
        labels: &[
            (
                "lamp",
                r#"{"name":"Ceiling light","room":"Kitchen","picture":"ceiling","favourite":true}"#,
            ),
            ("worktop", r#"{"name":"Worktop light","room":"Kitchen","picture":"lamp"}"#),
            ("button", r#"{"name":"Wall button","room":"Kitchen","picture":"button"}"#),
            ("temperature", r#"{"name":"Temperature","room":"Kitchen"}"#),
        ],
        climate: Climate { mean: 20.8, amplitude: 0.7, warmest_hour: 18.0 },
    },
    ExampleBoard {
        config: "[devices.shelf]\npwm = \"pwmchip0:0\"\n\n\
                 [devices.heater]\nline = \"GPIO23\"\ndirection = \"output\"\n\n\
                 [devices.target]\nvirtual = true\nmin = 10\nmax = 28\nstep = 0.5\ninitial = 20\n\
                 unit = \"°C\"\n",
        labels: &[
            ("target", r#"{"name":"Target temperature","room":"Living room"}"#),
            ("heater", r#"{"name":"Heater","room":"Living room","picture":"heater"}"#),
            ("lamp", r#"{"name":"Hall light","room":"Hall","picture":"ceiling","favourite":true}"#),
            ("shelf", r#"{"name":"Shelf lights","room":"Living room","picture":"lamp"}"#),
            ("button", r#"{"name":"Door bell","room":"Hall","picture":"button"}"#),
            ("temperature", r#"{"name":"Temperature","room":"Living room"}"#),
        ],
        climate: Climate { mean: 20.1, amplitude: 0.4, warmest_hour: 20.0 },
    },
    ExampleBoard {
        config: "[devices.pump]\nline = \"GPIO22\"\ndirection = \"output\"\nlongest-on = \"20m\"\n",
        labels: &[
            ("lamp", r#"{"name":"Terrace","room":"Garden","picture":"lamp"}"#),
            ("pump", r#"{"name":"Garden pump","room":"Garden","picture":"pump","favourite":true}"#),
            ("button", r#"{"name":"Gate","room":"Garden","picture":"door"}"#),
            ("temperature", r#"{"name":"Outside","room":"Garden"}"#),
        ],
        climate: Climate { mean: 5.2, amplitude: 3.6, warmest_hour: 14.0 },
    },
];

struct ExampleAutomation {
    /// A smaller demo does not have the automation's devices.
    boards_needed: usize,
    key: &'static str,
    value: &'static str,
}

/// A thermostat with a day and a night temperature, and a light for the dark hours.
const AUTOMATIONS: [ExampleAutomation; 4] = [
    ExampleAutomation {
        boards_needed: 2,
        key: "devices/n2/heater/rule/day",
        value: "on while 06:00 to 22:00 while n2/temperature below n2/target",
    },
    ExampleAutomation {
        boards_needed: 2,
        key: "devices/n2/heater/rule/night",
        value: "on while n2/temperature below 16 until 17",
    },
    ExampleAutomation {
        boards_needed: 1,
        key: "devices/n1/worktop/rule/morning",
        value: "on while 06:30 to sunrise on mon-fri",
    },
    ExampleAutomation {
        boards_needed: 1,
        key: "devices/n1/worktop/rule/evening",
        value: "60% while sunset-30m to 23:00",
    },
];

fn sensor_path(dir: &Path, board: usize) -> PathBuf {
    dir.join(format!("{}.temperature", member_name(board)))
}

/// The config file of a board.
pub(super) fn config(dir: &Path, board: usize) -> String {
    let Some(example) = BOARDS.get(board) else {
        return COMMON_CONFIG.to_owned();
    };

    let devices = example.config;
    let sensor = toml::Value::String(sensor_path(dir, board).display().to_string());
    format!(
        "{COMMON_CONFIG}\n\
         {devices}\n\
         [devices.temperature]\n\
         sensor = {sensor}\n\
         unit = \"°C\"\n\
         interval = \"5s\"\n"
    )
}

/// The keys that hold the labels and automations of the devices, with their values.
pub(super) fn keys(boards: usize) -> Vec<(String, &'static str)> {
    let mut keys = Vec::new();
    for (board, example) in BOARDS.iter().take(boards).enumerate() {
        for &(device, label) in example.labels {
            keys.push((format!("devices/{}/{device}/label", member_name(board)), label));
        }
    }

    for automation in AUTOMATIONS {
        if automation.boards_needed <= boards {
            keys.push((automation.key.to_owned(), automation.value));
        }
    }
    keys
}

/// The Unix time, or 0 if it is not known.
pub(super) fn now_s() -> i64 {
    logging::now_s().and_then(|seconds| i64::try_from(seconds).ok()).unwrap_or_default()
}

/// A board's simulated temperature at time `at_s`, rounded to a tenth of a degree.
pub(super) fn temperature(board: usize, at_s: i64) -> f64 {
    let Climate { mean, amplitude, warmest_hour } = BOARDS[board].climate;
    let hour = (at_s % DAY_S) as f64 / 3600.0;
    let daily_swing = amplitude * ((hour - warmest_hour) / 12.0 * PI).cos();

    // Two waves with unrelated periods look irregular, but depend only on the time. The live
    // readings therefore continue the past readings that the demo generates.
    let noise = 0.25 * (at_s as f64 / 1300.0).sin() + 0.1 * (at_s as f64 / 170.0).sin();
    ((mean + daily_swing + noise) * 10.0).round() / 10.0
}

/// Creates the sensor files and starts a thread that updates them until this process exits. Fails
/// if the first readings cannot be written or the thread cannot start.
pub(super) fn start_sensors(dir: &Path, boards: usize) -> io::Result<()> {
    let sensors = boards.min(BOARDS.len());
    let files: Vec<PathBuf> = (0..sensors).map(|board| sensor_path(dir, board)).collect();
    write_readings(&files, true)?;

    let update = move || {
        loop {
            thread::sleep(SENSOR_INTERVAL);
            // A new file would keep the directory from being removed when the demo ends.
            if write_readings(&files, false).is_err() {
                return;
            }
        }
    };
    thread::Builder::new().name("weather".into()).spawn(update)?;
    Ok(())
}

/// Writes each board's current temperature to its sensor file.
fn write_readings(files: &[PathBuf], may_create: bool) -> io::Result<()> {
    for (board, path) in files.iter().enumerate() {
        let mut file = File::options().write(true).truncate(true).create(may_create).open(path)?;
        let reading = format!("{:.1}\n", temperature(board, now_s()));
        file.write_all(reading.as_bytes())?;
    }
    Ok(())
}
