//! The demo's example house: simulated devices for each board, their labels and their automations.
//!
//! Each board has a lamp and a button. The first three boards also have more outputs and a
//! temperature sensor. The sensor reads a file that this process writes.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::thread;
use std::time::Duration;

use solder_base::logging;

/// How often the sensor readings are updated.
const SENSOR_INTERVAL: Duration = Duration::from_secs(10);

const DAY_S: i64 = 86_400;

/// Settings shared by all boards. mDNS and DNS are off because the demo's service is simulated. The
/// clock is trusted because the demo runs on a desktop.
const COMMON_CONFIG: &str = "location = \"51.48, 0\"\ntrust-clock = true\nno-mdns = true\ndns = \"off\"\n\n\
     [devices.lamp]\nline = \"GPIO17\"\ndirection = \"output\"\n\n[devices.button]\nline = \"GPIO27\"\n";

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
        config: "[devices.shelf]\npwm = \"pwmchip0:0\"\n\n[devices.heater]\nline = \"GPIO23\"\ndirection = \"output\"\n",
        labels: &[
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

fn sensor_path(dir: &Path, board: usize) -> std::path::PathBuf {
    dir.join(format!("n{}.temperature", board + 1))
}

/// The keys of a thermostat and a schedule, each with the number of boards that it needs.
const AUTOMATIONS: [(usize, &str, &str); 2] = [
    (2, "devices/n2/heater/wire/n2/temperature", "below 20 until 20.3"),
    (1, "devices/n1/worktop/schedule", "06:30 to sunrise on mon-fri; sunset-30m to 23:00"),
];

/// The config file of a board.
pub(super) fn config(dir: &Path, board: usize) -> String {
    let more = BOARDS.get(board).map(|example| {
        let file = toml::Value::String(sensor_path(dir, board).display().to_string());
        let devices = example.config;
        format!("\n{devices}\n[devices.temperature]\nsensor = {file}\nunit = \"°C\"\ninterval = \"5s\"\n")
    });
    format!(
        "{COMMON_CONFIG}\n[service.music]\nport = 6600\ncheck = \"off\"\n{}",
        more.unwrap_or_default()
    )
}

/// The keys that hold the labels and automations of the devices.
pub(super) fn keys(boards: usize) -> impl Iterator<Item = (String, &'static str)> {
    let automations = AUTOMATIONS.into_iter().filter(move |(needed, ..)| *needed <= boards);
    let labels = BOARDS.iter().take(boards).enumerate().flat_map(|(board, example)| {
        let labels = example.labels.iter();
        labels
            .map(move |(device, label)| (format!("devices/n{}/{device}/label", board + 1), *label))
    });
    labels.chain(automations.map(|(_, key, value)| (key.to_owned(), value)))
}

pub(super) fn now_s() -> i64 {
    logging::now_s().and_then(|seconds| i64::try_from(seconds).ok()).unwrap_or_default()
}

/// A board's simulated temperature at time `at_s`, rounded to a tenth of a degree.
pub(super) fn temperature(board: usize, at_s: i64) -> f64 {
    let Climate { mean, amplitude, warmest_hour } = BOARDS[board].climate;
    let hour = (at_s % DAY_S) as f64 / 3600.0;
    let day = amplitude * ((hour - warmest_hour) / 12.0 * std::f64::consts::PI).cos();
    let noise = 0.25 * (at_s as f64 / 1300.0).sin() + 0.1 * (at_s as f64 / 170.0).sin();
    ((mean + day + noise) * 10.0).round() / 10.0
}

/// Creates the sensor files and starts a thread that updates them until this process exits. Fails
/// if the first readings cannot be written or the thread cannot start.
pub(super) fn start_sensors(dir: &Path, boards: usize) -> io::Result<()> {
    let files: Vec<_> =
        (0..boards.min(BOARDS.len())).map(|board| sensor_path(dir, board)).collect();
    let write = move |create| {
        files.iter().enumerate().try_for_each(|(board, path)| {
            let mut file = File::options().write(true).truncate(true).create(create).open(path)?;
            file.write_all(format!("{:.1}\n", temperature(board, now_s())).as_bytes())
        })
    };
    write(true)?;
    let update = move || {
        thread::sleep(SENSOR_INTERVAL);
        // A new file would keep the directory from being removed when the demo ends.
        while write(false).is_ok() {
            thread::sleep(SENSOR_INTERVAL);
        }
    };
    thread::Builder::new().name("weather".into()).spawn(update).map(drop)
}
