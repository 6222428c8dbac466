//! Runs the manual's automation and alert recipes as they are printed, on simulated lines.

use std::path::Path;
use std::process::Command;
use std::time::SystemTime;
use std::{env, fs};

use tempfile::TempDir;
use test_support::program::{server_binary, skip_on_etcd, write_script};
use test_support::server::Server;
use test_support::wait::{until, until_ok};

const PAGES: &str = concat!(
    include_str!("../../docs/use/automations.md"),
    include_str!("../../docs/operate/monitoring.md")
);

/// The thermometers in the recipes. A file with the same name stands in for each.
const THERMOMETERS: [&str; 3] = ["28-0316a2790dd1", "28-0316a2790dd2", "28-0316a2790dd3"];

fn blocks<'a>(heading: &str, kind: &str) -> Vec<&'a str> {
    let (_, rest) = PAGES.split_once(&format!("# {heading}\n")).expect("the heading");
    let section = rest.split("\n##").next().unwrap_or_default();
    section
        .split(&format!("```{kind}\n"))
        .skip(1)
        .filter_map(|block| block.split("```").next())
        .collect()
}

/// One board whose thermometers are files.
pub(super) struct Board {
    pub(super) server: Server,
    folder: TempDir,
}

impl Board {
    /// The board's time zone is chosen so that its clock shows this minute of a day from Monday to
    /// Saturday.
    pub(super) fn start(name: &str, config: &str, minute: i64) -> Board {
        let folder = TempDir::new().expect("a temporary directory");
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("the clock is set").as_secs() as i64 / 60;
        let ahead = (minute - now).rem_euclid(1440);
        // 1970-01-04 was a Sunday.
        let ahead = if (now + ahead) / 1440 % 7 == 3 { ahead - 1440 } else { ahead };
        let zone = format!(
            "TEST{}{}:{:02}",
            if ahead < 0 { '+' } else { '-' },
            ahead.abs() / 60,
            ahead.abs() % 60
        );
        let path = |name| folder.path().join(name).display().to_string();
        let mut config = config
            .replace("52.52, 13.40", &format!("0, {}", (ahead / 4 + 540) % 360 - 180))
            .replace("/usr/local/bin/freezer-alarm", &path("alarm"));
        for id in THERMOMETERS {
            let settings = format!("{:?}\ninterval = \"1s\"\nretries = 0", path(id));
            config = config.replace(&format!("{id:?}"), &settings);
            fs::write(path(id), "22").expect("free space");
        }

        fs::write(path("solder.toml"), config).expect("free space");
        write_script(
            Path::new(&path("alarm")),
            &format!("#!/bin/sh\necho $1 >> {}\n", path("calls")),
        );
        let flags = [
            "--name",
            name,
            "--gpio=simulated",
            "--trust-clock",
            "--config-file",
            &path("solder.toml"),
        ];
        let mut board = Board { server: Server::in_dir(folder.path()).args(&flags), folder };
        board.server.set_env("TZ", &zone);
        board.server.start();
        until("the board lists its lines", || {
            board.try_run("solder gpio list").is_ok_and(|list| list.contains("/GPIO1 "))
        });
        board
    }

    fn of_recipe(heading: &str, name: &str, minute: i64) -> Board {
        Board::start(name, blocks(heading, "toml")[0], minute)
    }

    fn run_recipe(&self, heading: &str) -> String {
        blocks(heading, "text")[0].lines().map(|line| self.run(line)).collect()
    }

    pub(super) fn set_degrees(&self, text: &str) {
        self.set_thermometer(THERMOMETERS[0], text);
    }

    fn set_thermometer(&self, id: &str, text: &str) {
        let [new, file] = ["new", id].map(|name| self.folder.path().join(name));
        fs::write(&new, text).and_then(|()| fs::rename(new, file)).expect("free space");
    }

    /// Runs a line in a shell, and returns its output or its error.
    pub(super) fn try_run(&self, line: &str) -> Result<String, String> {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("solder() {{ \"$0\" \"$@\"; }}; {line}")]).arg(server_binary());
        let ran = shell
            .env("SOLDER_ENDPOINTS", self.server.address().to_string())
            .output()
            .expect("a shell");
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        if ran.status.success() { Ok(text(ran.stdout)) } else { Err(text(ran.stderr)) }
    }

    pub(super) fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    pub(super) fn shows(&self, line: &str, expected: &str) {
        until_ok(test_support::http::RESPONSE_TIMEOUT, || match self.try_run(line) {
            Ok(output) if output.contains(expected) => Ok(()),
            other => Err((line, expected, other)),
        });
    }

    pub(super) fn is(&self, device: &str, state: &str) {
        self.shows(&format!("echo \"<$(solder gpio get {device})>\""), &format!("<{state}>"));
    }

    fn assert_limit_rejects_on(&self, output: &str, condition: &str) {
        let error = self.try_run(&format!("solder gpio set {output} on")).expect_err("a limit");
        assert!(error.contains(&format!("a limit keeps it off: it needs {condition}")), "{error}");
    }

    pub(super) fn set_input(&self, device: &str, state: &str) {
        self.run(&format!("solder put devices/{device}/press {state}"));
        self.is(device, state);
    }
}

#[test]
fn dusk_lamp() {
    if skip_on_etcd() {
        return;
    }
    for (hour, state, next) in [(21, "on", "T23:00:00"), (12, "off", "T17:")] {
        let board = Board::of_recipe("Dusk lamp", "porch", hour * 60);
        board.run_recipe("Dusk lamp");
        board.shows("solder gpio automations", &format!("  {state} until "));
        assert!(board.run("solder gpio automations").contains(next));
        board.is("porch/lamp", state);
    }
}

#[test]
fn thermostat() {
    if skip_on_etcd() {
        return;
    }
    let board = Board::of_recipe("Thermostat", "office", 0);
    board.run_recipe("Thermostat");
    // -127 is outside `min`.
    for (degrees, state) in
        [("19.5", "on"), ("21", "off"), ("19", "on"), ("-127", "off"), ("19", "on")]
    {
        board.set_degrees(degrees);
        board.is("office/heater", state);
    }
    board.set_input("office/window", "on");
    board.is("office/heater", "off");
    board.assert_limit_rejects_on("office/heater", "office/window off");
}

#[test]
fn motion_light_after_dark() {
    if skip_on_etcd() {
        return;
    }
    for (hour, state) in [(22, "on"), (12, "off")] {
        let board = Board::of_recipe("Motion light after dark", "yard", hour * 60);
        board.run_recipe("Motion light after dark");
        board.shows("solder gpio get yard/lamp -w json", r#""wants":"off""#);

        board.set_input("yard/motion", "on");
        board.is("yard/lamp", state);

        board.run("solder gpio set yard/lamp on");
        board.is("yard/lamp", "on");
    }
}

#[test]
fn holiday_mode() {
    if skip_on_etcd() {
        return;
    }
    let board = Board::of_recipe("Holiday mode", "hall", 20 * 60);
    board.run_recipe("Holiday mode");
    board.is("hall/lamp", "on");

    board.set_input("hall/button", "on");
    board.is("hall/holiday", "off");
    board.is("hall/lamp", "off");
}

#[test]
fn day_and_night_temperatures() {
    if skip_on_etcd() {
        return;
    }
    for (hour, state_at_18_degrees) in [(12, "on"), (2, "off")] {
        let board = Board::of_recipe("Thermostat", "office", hour * 60);
        board.run_recipe("Thermostat");
        board.run_recipe("Day and night temperatures");

        for (degrees, state) in [("15", "on"), ("18", state_at_18_degrees), ("21", "off")] {
            board.set_degrees(degrees);
            board.is("office/temp", degrees);
            board.is("office/heater", state);
        }
    }
}

#[test]
fn shared_boiler() {
    if skip_on_etcd() {
        return;
    }
    let board = Board::of_recipe("Shared boiler", "house", 0);
    board.run_recipe("Shared boiler");

    let [bath, hall, floor] = THERMOMETERS;
    for (id, sensor, degrees, state) in [
        (bath, "house/bath", "15", "on"),
        (hall, "house/hall", "15", "on"),
        (bath, "house/bath", "25", "on"),
        (floor, "house/floor", "30", "off"),
        (floor, "house/floor", "29", "off"),
        (floor, "house/floor", "27", "on"),
        (hall, "house/hall", "25", "off"),
    ] {
        board.set_thermometer(id, degrees);
        board.is(sensor, degrees);
        board.is("house/boiler", state);
    }
}

#[test]
fn sump_pump() {
    if skip_on_etcd() {
        return;
    }
    let board = Board::of_recipe("Sump pump", "cellar", 0);
    board.run_recipe("Sump pump");

    board.set_input("cellar/wet", "on");
    board.set_input("cellar/high", "on");
    board.is("cellar/pump", "on");

    board.set_input("cellar/wet", "off");
    board.is("cellar/pump", "off");
    board.assert_limit_rejects_on("cellar/pump", "cellar/wet on");
}

#[test]
fn sump_pump_runs_again_after_its_rest() {
    if skip_on_etcd() {
        return;
    }
    let config = blocks("Sump pump", "toml")[0].replace("10m", "3s").replace("5m", "3s");
    let board = Board::start("cellar", &config, 0);
    board.run_recipe("Sump pump");

    board.set_input("cellar/wet", "on");
    board.set_input("cellar/high", "on");
    for state in ["on", "off", "on"] {
        board.is("cellar/pump", state);
    }
}

#[test]
fn irrigation_zones_with_a_master_valve() {
    const HEADING: &str = "Irrigation zones with a master valve";
    if skip_on_etcd() {
        return;
    }
    let mut board = Board::of_recipe(HEADING, "garden", 6 * 60 + 1);
    board.run_recipe(HEADING);
    board.is("garden/master", "on");

    board.server.terminate();
    board.server.start();
    board.is("garden/lawn", "on");
    board.is("garden/master", "on");

    board.run("solder gpio set garden/beds on");
    board.is("garden/lawn", "off");
    board.is("garden/master", "on");

    board.set_input("garden/rain", "on");
    board.is("garden/beds", "off");
    board.is("garden/master", "off");
}

#[test]
fn irrigation() {
    if skip_on_etcd() {
        return;
    }
    let board = Board::of_recipe("Irrigation", "garden", 6 * 60 + 1);
    board.run_recipe("Irrigation");
    board.is("garden/valve", "on");
    board.set_input("garden/rain", "on");
    board.is("garden/valve", "off");
    board.assert_limit_rejects_on("garden/valve", "garden/rain off");

    board.run("solder gpio set garden/valve off --for 48h");
    board.set_input("garden/rain", "off");
    board.is("garden/valve", "off");

    let response = board.run("solder gpio set garden/valve on --for 10min");
    assert!(response.starts_with("garden/valve is on "), "{response}");
    board.is("garden/valve", "on");
}

#[test]
fn garage_door() {
    if skip_on_etcd() {
        return;
    }
    let board = Board::of_recipe("Garage door", "garage", 2 * 60);
    board.run_recipe("Garage door");
    board.set_input("garage/button", "on");
    board.shows("solder get devices/garage/opener/info", r#""changes":2"#);
    board.set_input("garage/button", "off");
    board.is("garage/reminder", "off");
    board.set_input("garage/open", "on");
    board.is("garage/reminder", "on");
}

#[test]
fn water_meter() {
    if skip_on_etcd() {
        return;
    }
    let mut board = Board::of_recipe("Water meter", "cellar", 0);
    assert_eq!(board.run_recipe("Water meter"), "412.35 m³\n");
    (0..3).for_each(|_| drop(board.run("solder gpio press cellar/water --for 10ms")));
    board.server.terminate();
    board.server.start();
    board.is("cellar/water", "412.353 m³");
}

#[test]
fn freezer_alarm() {
    if skip_on_etcd() {
        return;
    }
    let board = Board::of_recipe("Freezer alarm", "pantry", 0);
    board.set_degrees("-18");
    board.is("pantry/freezer", "-18");
    board.run_recipe("Freezer alarm");
    for (degrees, state) in [("-10", "on"), ("-17", "off"), ("no sensor", "on")] {
        board.set_degrees(degrees);
        board.is("pantry/alarm", state);
    }
    assert_eq!(
        fs::read_to_string(board.folder.path().join("calls")).expect("it has run"),
        "on\noff\non\n"
    );
}

/// `curl` and `mail` are replaced by a script that prints its arguments.
#[test]
fn alert_scripts() {
    let folder = TempDir::new().expect("a temporary directory");
    let [notify, config] = ["notify", "solder.toml"].map(|name| folder.path().join(name));
    for program in ["curl", "mail"] {
        write_script(&folder.path().join(program), "#!/bin/sh\nprintf '<%s>' \"$@\"\ncat\n");
    }
    let setting =
        blocks("Alerts", "toml")[0].replace("/usr/local/bin/notify", &notify.display().to_string());
    fs::write(&config, format!("name = \"hall\"\n{setting}")).expect("free space");
    let expected = [
        "<--data-raw><hall: this is a test alert>",
        "<Solder: hall: this is a test alert><you@example.org>Problem: this is",
    ];
    for (at, expected) in expected.into_iter().enumerate() {
        write_script(&notify, blocks("Alerts", "shell")[at]);
        let mut command = Command::new(env!("CARGO_BIN_EXE_solder"));
        command.env(
            "PATH",
            format!("{}:{}", folder.path().display(), env::var("PATH").unwrap_or_default()),
        );
        let ran = command
            .args(["run-device", "alert/send", "--config-file"])
            .arg(&config)
            .output()
            .expect("it runs");
        assert!(String::from_utf8_lossy(&ran.stdout).contains(expected), "{ran:?}");
    }
}
