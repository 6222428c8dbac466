//! Tests how devices find, hold and release the lines of GPIO chips, which `fake_chips.c` plays.
//!
//! The file `dev/gpiochipN` has a chip's label, port and number of lines. Each line has these files,
//! as in `dev/1-0020/3.level`:
//!
//! | File | Written by | Content |
//! |---|---|---|
//! | `level` | Either | The voltage: 0 or 1 |
//! | `pull` | The fake | The last pull that was requested: `up` or `down` |
//! | `events` | The fake | A pipe for the kernel's events. It exists once the line has been requested |
//! | `name` | The test | The kernel's name of the line |
//! | `output` | The test | Anything, if another program has left the line an output |
//! | `errno` | The test | The error for a request with edges, a debounce time or a pull |
//! | `unplugged` | The test | Anything, to make the open line fail |

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use tempfile::TempDir;
use test_support::server::free_address;
use test_support::{Cli, Server, wait};

use super::{
    WITH_FAKE_DRIVERS, compile_drivers, start_server, wait_for_error, wait_for_state, write_file,
};
use crate::devices::fixture::pigpio::Command::{Read, SetGlitchFilter, SetMode, SetPull, Write};
use crate::devices::fixture::pigpio::{
    BAD_GPIO, HIGH, INPUT, LOW, NOT_PERMITTED, PULL_UP, PigpioClient,
};
use crate::devices::fixture::wait_until_equal;

/// The port of the Raspberry Pi's own chip.
const PI: &str = "3f200000.gpio";

/// A Raspberry Pi 3, with the line names of Debian's kernel.
struct Board {
    root: TempDir,
}

impl Board {
    fn new() -> Board {
        let board = Board { root: compile_drivers(include_str!("fake_chips.c")) };
        board.plug(0, "pinctrl-bcm2835", PI, 54);
        for (line, name) in [(2, "SDA1"), (4, "GPIO_GCLK"), (17, "GPIO17"), (37, "SD1_DATA1")] {
            board.set(PI, line, "name", name);
        }
        board
    }

    /// Adds the chip `gpiochipNUMBER`, or replaces it.
    fn plug(&self, number: u32, label: &str, port: &str, lines: u32) {
        let dir = format!("devices/{port}/gpiochip{number}");
        let links = self.root.path().join("sys/bus/gpio/devices");
        for dir in [&format!("sys/{dir}"), &format!("dev/{port}"), "sys/bus/gpio/devices"] {
            fs::create_dir_all(self.root.path().join(dir)).unwrap();
        }

        symlink(format!("../../../{dir}"), links.join("new")).unwrap();
        fs::rename(links.join("new"), links.join(format!("gpiochip{number}"))).unwrap();
        write_file(
            &self.root,
            &format!("dev/gpiochip{number}"),
            &format!("{label} {port} {lines}"),
        );
    }

    fn file(&self, port: &str, line: u32, name: &str) -> PathBuf {
        self.root.path().join(format!("dev/{port}/{line}.{name}"))
    }

    fn set(&self, port: &str, line: u32, name: &str, text: &str) {
        let new = self.file(port, line, "new");
        fs::write(&new, text).unwrap();
        fs::rename(new, self.file(port, line, name)).unwrap();
    }

    fn get(&self, port: &str, line: u32, name: &str) -> String {
        fs::read_to_string(self.file(port, line, name)).unwrap_or_default()
    }

    fn was_requested(&self, port: &str, line: u32) -> bool {
        self.file(port, line, "events").exists()
    }

    /// Sends falling edges of the Pi's line, as `struct gpio_v2_line_event`.
    fn send_falling_edges(&self, line: u32, count: u32) {
        const FALLING: u32 = 2;
        let mut events = Vec::new();
        for number in 1..=count {
            let fields = [0, 0, FALLING, line, number, number, 0, 0, 0, 0, 0, 0];
            events.extend(fields.into_iter().flat_map(u32::to_ne_bytes));
        }
        fs::write(self.file(PI, line, "events"), events).unwrap();
    }

    fn start(&self, config: &str) -> Server {
        start_server(&self.root, config)
    }

    /// Also returns a pigpio client.
    fn start_with_pigpio(&self, config: &str) -> (Server, PigpioClient) {
        let address = free_address();
        let server = self.start(&format!("gpio-all = true\npigpio = '{address}'\n{config}"));
        (server, PigpioClient::connect(address))
    }

    /// Runs `solder fail-safe` with the fake chips, and returns its warnings and errors.
    fn run_fail_safe(&self, server: &Server) -> String {
        let root = self.root.path().to_str().unwrap();
        let cli = Cli::new().wrapper(["unshare", "--mount", "sh", "-c", WITH_FAKE_DRIVERS, root]);
        let config_file = format!("--config-file={}", server.path("solder.toml").display());
        let data_dir = format!("--data-dir={}", server.data_dir().display());
        cli.run(["fail-safe", &config_file, &data_dir]).stderr
    }
}

#[test]
#[ignore = "needs root"]
fn a_lost_edge_does_not_keep_a_limit_open() {
    let board = Board::new();
    board.set(PI, 23, "level", "1");
    let server = board.start(
        "[devices.float]\nline = 'GPIO23'\ndebounce = '20ms'\n\
         [devices.pump]\nline = 'GPIO24'\ndirection = 'output'",
    );
    wait_for_state(&server, "float", "on");
    server.cli().ok("gpio limit shed/pump --while 'shed/float on'");
    server.cli().ok("gpio set shed/pump on");

    board.set(PI, 23, "level", "0");

    wait_until_equal("the pump's line", "0", || board.get(PI, 24, "level"));
}

#[test]
#[ignore = "needs root"]
fn a_counter_counts_a_pulse_whose_edges_are_both_falling() {
    let board = Board::new();
    let server = board.start("[devices.meter]\nline = 'GPIO23'\ncounter = true");
    wait_for_state(&server, "meter", "0");

    board.send_falling_edges(23, 2);

    wait_for_state(&server, "meter", "1");
}

#[test]
#[ignore = "needs root"]
fn an_input_is_polled_whichever_error_its_driver_has_for_edges() {
    // EINVAL, EBUSY and the kernel's internal ENOTSUPP.
    let errors = [(5, "22"), (6, "16"), (7, "524")];
    let board = Board::new();
    let mut config = String::new();
    for (line, errno) in errors {
        board.set(PI, line, "errno", errno);
        config += &format!("[devices.door{line}]\nline = 'GPIO{line}'\ndebounce = '20ms'\n");
    }
    let server = board.start(&config);

    for (line, _) in errors {
        wait_for_state(&server, &format!("door{line}"), "off");
        board.set(PI, line, "level", "1");
        wait_for_state(&server, &format!("door{line}"), "on");
    }
}

#[test]
#[ignore = "needs root"]
fn an_old_kernel_is_named_as_the_cause() {
    let board = Board::new();
    write_file(&board.root, "dev/old-kernel", "");

    let server = board.start("[devices.door]\nline = 'GPIO17'");

    wait_for_error(&server, "door", "Linux 5.10");
}

#[test]
#[ignore = "needs root"]
fn an_internal_line_needs_its_address_in_the_config() {
    let board = Board::new();
    let (server, mut client) = board.start_with_pigpio(
        "[devices.slip]\nline = 'GPIO37'\ndirection = 'output'\n\
         [devices.meant]\nline = 'pinctrl-bcm2835:40'\ndirection = 'output'",
    );

    wait_for_error(&server, "slip", "pinctrl-bcm2835:37");
    wait_for_state(&server, "meant", "off");
    for name in ["SD1_DATA1", "GPIO49", "pinctrl-bcm2835:49"] {
        server.cli().fails(format!("gpio set shed/{name} on"));
    }
    assert_eq!(client.call(Read, 49, 0), BAD_GPIO);
    assert_eq!(client.call(Write, 49, HIGH), BAD_GPIO);
    assert_eq!(client.call(Write, 40, HIGH), BAD_GPIO);

    assert!(!board.was_requested(PI, 37) && !board.was_requested(PI, 49));
}

#[test]
#[ignore = "needs root"]
fn a_read_does_not_change_the_function_of_a_line() {
    let board = Board::new();
    board.set(PI, 22, "output", "yes");
    board.set(PI, 17, "level", "1");
    let (_server, mut client) = board.start_with_pigpio("");

    // I2C, SPI, the UART, and another program's output.
    for line in [2, 10, 14, 22] {
        for (command, value) in [(Read, 0), (SetPull, PULL_UP), (SetGlitchFilter, 100)] {
            assert_eq!(client.call(command, line, value), NOT_PERMITTED, "{command:?} {line}");
        }
        assert!(!board.was_requested(PI, line), "{line}");

        client.ok(SetMode, line, INPUT);
        assert_eq!(client.read(line), LOW);
    }
    assert_eq!(client.read(17), HIGH);
}

#[test]
#[ignore = "needs root"]
fn a_line_is_one_line_under_all_its_names() {
    let names = ["GPIO4", "pin7", "GPIO_GCLK", "pinctrl-bcm2835:4", "gpiochip0:4"];
    let configs =
        names.map(|name| format!("[devices.pump]\nline = '{name}'\ndirection = 'output'"));

    // Without a config, the line is free.
    for config in configs.iter().map(String::as_str).chain([""]) {
        let board = Board::new();
        let (server, mut client) = board.start_with_pigpio(config);
        let device = if config.is_empty() { "GPIO4" } else { "pump" };
        client.retry_write(4, LOW);
        wait_for_state(&server, device, "off");

        for name in names {
            server.cli().ok(format!("gpio set shed/{name} on"));
            wait_for_state(&server, device, "on");
            assert_eq!(client.read(4), HIGH, "{name} with {config}");
            client.ok(Write, 4, LOW);
            wait_for_state(&server, device, "off");
        }

        let list = server.cli().ok("gpio list --all");
        assert_eq!(list.matches("shed/GPIO4 ").count(), usize::from(config.is_empty()), "{list}");
        assert!(!list.contains("shed/GPIO_GCLK"), "{list}");
    }
}

#[test]
#[ignore = "needs root"]
fn a_free_output_keeps_its_name_when_its_line_is_listed_under_another() {
    let board = Board::new();
    board.plug(1, "pcf8574", "1-0020", 8);
    board.plug(2, "pcf8574", "1-0021", 8);
    let mut server = board.start("gpio-all = true");
    server.cli().retry("gpio set shed/1-0020:3 off --keep");

    // The only remaining expander is listed by its label.
    server.terminate();
    fs::remove_file(board.root.path().join("dev/gpiochip2")).unwrap();
    server.start();
    wait_for_state(&server, "1-0020:3", "off");

    server.cli().ok("put devices/shed/pcf8574:3/set on");
    server.cli().wait_for("get devices/shed/pcf8574:3/info", |info| info.contains("shed/1-0020:3"));
    assert_eq!(board.get("1-0020", 3, "level"), "0");

    server.cli().ok("gpio set shed/pcf8574:3 on");
    wait_for_state(&server, "1-0020:3", "on");
}

#[test]
#[ignore = "needs root"]
fn an_output_has_a_pull_towards_its_safe_level() {
    let board = Board::new();
    let mut server = board.start(
        "[devices.heater]\nline = 'GPIO17'\nactive-low = true\nfailsafe = 'off'\n\
         [devices.lamp]\nline = 'GPIO5'\ndirection = 'output'\n\
         [devices.fan]\nline = 'GPIO6'\nfailsafe = 'on'",
    );
    for (device, line, pull) in [("heater", 17, "up"), ("lamp", 5, "down"), ("fan", 6, "up")] {
        server.cli().ok(format!("gpio set shed/{device} off"));
        assert_eq!(board.get(PI, line, "pull"), pull, "{device}");
    }

    // The fan must now stay off while Solder is stopped, too.
    server.cli().ok("gpio set shed/fan off --keep");
    wait_until_equal("the fan's pull", "down", || board.get(PI, 6, "pull"));
    assert_eq!(board.get(PI, 6, "level"), "0");

    server.kill();
    board.set(PI, 17, "pull", "none");
    board.set(PI, 6, "pull", "none");
    assert_eq!(board.run_fail_safe(&server), "");
    assert_eq!([17, 6].map(|line| board.get(PI, line, "pull")), ["up", "down"]);
}

#[test]
#[ignore = "needs root"]
fn an_output_without_a_pull_works_with_a_warning() {
    let board = Board::new();
    board.set(PI, 17, "errno", "22");
    board.plug(1, "pcf8574", "1-0020", 8);
    let mut server = board.start(
        "[devices.heater]\nline = 'GPIO17'\nactive-low = true\nfailsafe = 'off'\n\
         [devices.valve]\nline = '1-0020:3'\nfailsafe = 'off'",
    );

    server.cli().ok("gpio set shed/heater on");
    server.wait_for_log("Connect a pull-up resistor");

    // The expander accepts a pull, as all chips do that have none.
    server.kill();
    let warnings = board.run_fail_safe(&server);
    assert!(warnings.contains("turned GPIO17 into an input"), "{warnings}");
    assert!(warnings.contains("turned 1-0020:3 into an input"), "{warnings}");
}

#[test]
#[ignore = "needs root"]
fn an_output_stays_on_its_chip_until_the_config_names_another() {
    let valve = |line: &str| format!("[devices.valve]\nline = '{line}'\nfailsafe = 'off'");
    let board = Board::new();
    board.plug(1, "pcf8574", "1-0020", 8);
    let mut server = board.start(&valve("pcf8574:3"));
    server.cli().ok("gpio set shed/valve on");
    wait::until("the chip is recorded", || server.data_dir().join("past/chips.json").exists());

    // Linux finds a second expander first.
    server.kill();
    board.plug(1, "pcf8574", "1-0021", 8);
    board.plug(2, "pcf8574", "1-0020", 8);
    board.run_fail_safe(&server);
    assert_eq!(board.get("1-0020", 3, "level"), "0");
    server.start();
    server.cli().ok("gpio set shed/valve on");
    assert_eq!(board.get("1-0020", 3, "level"), "1");

    // The first expander is missing: while the server runs, for fail-safe, and after a restart.
    fs::remove_file(board.root.path().join("dev/gpiochip2")).unwrap();
    board.set("1-0020", 3, "unplugged", "yes");
    server.cli().fails("gpio set shed/valve off");
    server.kill();
    let error = board.run_fail_safe(&server);
    assert!(error.contains("change its line to 1-0021:3"), "{error}");
    server.start();
    wait_for_error(&server, "valve", "pcf8574 at 1-0020");
    assert!(!board.was_requested("1-0021", 3));

    server.terminate();
    server.write_config(&valve("1-0021:3"));
    server.start();
    server.cli().ok("gpio set shed/valve on");
    assert_eq!(board.get("1-0021", 3, "level"), "1");
}
