//! Runs the manual's automation and alert recipes as they are printed, on simulated lines.

use std::path::Path;
use std::process::Command;
use std::time::SystemTime;
use std::{env, fs};

use tempfile::TempDir;

use crate::support::runner::write_script;
use crate::support::server::{Server, binary, skip_on_etcd};
use crate::support::wait::{until, until_ok};

const PAGES: &str = concat!(
    include_str!("../../docs/use/automations.md"),
    include_str!("../../docs/operate/monitoring.md")
);

fn blocks<'a>(heading: &str, kind: &str) -> Vec<&'a str> {
    let (_, rest) = PAGES.split_once(&format!("# {heading}\n")).expect("the heading");
    let section = rest.split("\n##").next().unwrap_or_default();
    section
        .split(&format!("```{kind}\n"))
        .skip(1)
        .filter_map(|block| block.split("```").next())
        .collect()
}

/// One board whose thermometer is a file.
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
        let config = config
            .replace("52.52, 13.40", &format!("0, {}", (ahead / 4 + 540) % 360 - 180))
            .replace(
                "\"28-0316a2790dd1\"",
                &format!("{:?}\ninterval = \"1s\"\nretries = 0", path("degrees")),
            )
            .replace("/usr/local/bin/freezer-alarm", &path("alarm"));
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
        let mut board = Board { server: Server::stopped(folder.path(), &flags), folder };
        board.set_degrees("22");
        board.server.set_environment("TZ", &zone);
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
        let [new, file] = ["new", "degrees"].map(|name| self.folder.path().join(name));
        fs::write(&new, text).and_then(|()| fs::rename(new, file)).expect("free space");
    }

    /// Runs a line in a shell, and returns its output or its error.
    pub(super) fn try_run(&self, line: &str) -> Result<String, String> {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("solder() {{ \"$0\" \"$@\"; }}; {line}")]).arg(binary());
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
        until_ok(crate::support::http::PATIENCE, || match self.try_run(line) {
            Ok(output) if output.contains(expected) => Ok(()),
            other => Err((line, expected, other)),
        });
    }

    pub(super) fn is(&self, device: &str, state: &str) {
        self.shows(&format!("echo \"<$(solder gpio get {device})>\""), &format!("<{state}>"));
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
    board.shows("solder gpio automations", "wants off: office/window is on");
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
    assert_eq!(
        board.run("solder gpio set garden/valve on --for 10min"),
        "garden/valve is on for 10m\n"
    );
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
