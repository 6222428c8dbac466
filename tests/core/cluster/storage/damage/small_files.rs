//! Damage to a small file switches no output on, and revives no access token.
//!
//! The tests list a real data directory, so a new kind of file must report its damage too.

use std::fs;
use std::path::{Path, PathBuf};

use test_support::files::{copy_dir, file_names};
use test_support::server::free_address;
use test_support::{Cli, Cluster, Server, assert_contains, require, wait};

use super::devices::{COLD, set_temperature, switches, wait_for_heater};
use super::fixture::{CARD_FAILING, DAMAGED, REPAIRED, conditions, wait_for_saved_access};
use crate::devices::fixture::{
    cut_power, install_recording_relay, recorded_levels, run_fail_safe, set_config,
};

const CONFIG: &str = "
    wal-segment-bytes = '2MiB'
    devices.temp = { sensor = '$DIR/temp' }
    devices.heater = { command = '$DIR/relay heater' }
    devices.pump = { command = '$DIR/relay pump' }
    devices.lamp = { command = '$DIR/relay lamp' }
    devices.target = { virtual = true, min = 0, max = 30 }
";

fn new_server() -> Server {
    require::solder();
    let peer = free_address();
    Server::new().args(format!(
        "--name=m0 --dns=off --no-mdns --listen-peer-urls=http://{peer} \
         --initial-advertise-peer-urls=http://{peer}"
    ))
}

/// A rule wants the heater and the pump on, but a limit and an override keep them off.
struct House {
    server: Server,
    phone: Cli,
    revoked: Cli,
}

impl House {
    /// Leaves the server stopped, and a copy of its data in `intact`.
    fn new() -> House {
        let mut server = new_server();
        install_recording_relay(&server);
        set_temperature(&server, COLD);
        set_config(&mut server, CONFIG);
        server.start();

        let phone = create_token(&server, "phone --ttl 24h");
        let revoked = create_token(&server, "stolen");
        for command in [
            "access revoke stolen",
            "service add web --port 80 --check off",
            "gpio set m0/target 21",
            "gpio set m0/lamp off",
            "gpio set m0/pump off --keep",
            "gpio limit m0/heater --while 'm0/lamp on'",
            "gpio rule m0/heater control --while 'm0/temp below 20 until 21'",
            "gpio rule m0/pump control --while 'm0/temp below 20 until 21'",
        ] {
            server.cli().retry(command);
        }
        wait::until("the rules are saved", || server.data_dir().join("past/rules.json").exists());
        server.terminate();

        copy_dir(&server.data_dir(), &server.path("intact"));
        House { server, phone, revoked }
    }

    /// Starts the server with one damaged file. Only `devices.live` is damaged without a reboot.
    fn start_with(&mut self, file: &str, damage: fn(&mut Vec<u8>)) {
        let data_dir = self.server.data_dir();
        self.server.kill();
        fs::remove_dir_all(&data_dir).unwrap();
        copy_dir(&self.server.path("intact"), &data_dir);

        let mut bytes = fs::read(data_dir.join(file)).unwrap();
        damage(&mut bytes);
        fs::remove_file(data_dir.join("devices.live")).unwrap();
        fs::write(data_dir.join(file), bytes).unwrap();
        run_fail_safe(&self.server);
        self.server.spawn();
    }

    #[track_caller]
    fn assert_safe(&self, file: &str) {
        let cli = self.server.cli();
        // The result of a command shows that the outputs have started.
        cli.retry("gpio set m0/lamp off");
        cli.wait_for("gpio get m0/temp", |stdout| stdout.contains(COLD));
        cli.fails("gpio set m0/heater on");
        for output in ["heater", "pump", "lamp"] {
            assert!(switches(&self.server, output).is_empty(), "{file}: the {output} came on");
        }

        // A single board cannot replace a lost key, and then serves no remote client.
        if !file.starts_with("tls/") {
            self.phone.retry("get key");
        }
        assert!(!self.revoked.run("get key --command-timeout=1s").is_success(), "{file}");
    }

    #[track_caller]
    fn wait_for_report(&self, file: &str) {
        wait::until(&format!("the status names {file}"), || {
            let codes = [DAMAGED, REPAIRED, "services-missing"];
            let found = conditions(self.server.address(), &codes).unwrap_or_default();
            found.iter().any(|condition| condition.to_string().contains(file))
        });
    }

    fn check_each_file(&mut self, damage: fn(&mut Vec<u8>)) {
        let intact = self.server.path("intact");
        for path in small_files(&intact) {
            let file = path.strip_prefix(&intact).unwrap().to_str().unwrap();
            println!("damaging {file}");
            self.start_with(file, damage);
            self.assert_safe(file);

            let is_history = file.starts_with("past/2");
            let has_no_content = file.ends_with("LOCK") || file.ends_with(".restarts");
            let is_recreated = ["devices.live", "past/outputs.json"].contains(&file)
                || file.starts_with("tls/client.");
            if !is_history && !has_no_content && !is_recreated {
                self.wait_for_report(file);
            }
        }
    }
}

fn create_token(server: &Server, args: &str) -> Cli {
    let url = server.cli().ok(format!("access new {args}"));
    let (_, path) = url.trim().split_once("/access/").unwrap();
    Cli::new().endpoint(format!("https://{}/access/{path}", server.address()))
}

/// Lists all files that have content, except the WAL and the database.
fn small_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for name in file_names(dir).iter().filter(|name| *name != "wal" && *name != "data.mdb") {
        let path = dir.join(name);
        if path.is_dir() {
            files.extend(small_files(&path));
        } else if fs::metadata(&path).unwrap().len() > 0 {
            files.push(path);
        }
    }
    files
}

#[test]
#[ignore = "slow"]
fn a_flipped_bit_in_any_small_file_is_harmless_and_reported() {
    House::new().check_each_file(|bytes| {
        let override_at = bytes.windows(5).position(|word| word == b"off\":");
        let offset = override_at.unwrap_or(bytes.len() * 3 / 4);
        bytes[offset] ^= 1;
    });
}

#[test]
#[ignore = "slow"]
fn a_lost_file_is_harmless_and_counts_as_damage_only_once() {
    let mut house = House::new();
    fs::write(house.server.path("intact/past/expired-tokens"), "?").unwrap();

    for file in ["past/guards.json", "past/saved-access", "past/expired-tokens", "devices.toml"] {
        house.start_with(file, Vec::clear);
        house.assert_safe(file);
        house.wait_for_report(&format!("{file} (its content was lost"));
    }

    house.server.terminate();
    house.server.start();
    assert!(house.server.conditions(CARD_FAILING).is_empty());

    house.server.set_env("SOLDER_AUTO_REPAIR", "false");
    house.start_with("past/guards.json", Vec::clear);
    assert_contains(&house.server.wait_for_condition(DAMAGED).to_string(), "auto-repair");
}

#[test]
#[ignore = "slow"]
fn a_lost_off_command_does_not_bring_back_an_older_on() {
    require::solder();
    let mut cluster = Cluster::named(&["m0", "m1"]);
    install_recording_relay(cluster.server(0));
    set_config(cluster.server_mut(0), "devices.heater = { command = '$DIR/relay heater' }");
    let mut cluster = cluster.bootstrap();
    cluster.cli(1).retry("gpio set m0/heater on");
    cluster.kill(1);
    cluster.cli(0).retry("gpio set m0/heater off");

    cut_power(cluster.server_mut(0));
    let file = cluster.data_dir(0).join("devices.toml");
    fs::write(&file, [0; 64]).unwrap();
    cluster.spawn(0);
    cluster.spawn(1);
    wait::until("the cluster has the level", || !file.exists());
    assert_eq!(switches(cluster.server(0), "heater"), ["on", "off"]);

    // The next reboot restores the level as usual.
    cluster.cli(1).retry("gpio set m0/heater on");
    cut_power(cluster.server_mut(0));
    let runs = recorded_levels(cluster.server(0), "heater").len();
    cluster.spawn(0);
    wait::until("the relay runs", || recorded_levels(cluster.server(0), "heater").len() > runs);
    wait_for_heater(cluster.server(0), "on");
}

/// Makes each write of `file` fail, until the returned directory is removed.
fn block_writes(server: &Server, file: &str) -> PathBuf {
    let temporary = server.data_dir().join(format!("{file}.new"));
    wait::until_ok(wait::TIMEOUT, || fs::create_dir(&temporary));
    temporary
}

#[test]
#[ignore = "slow"]
fn retries_failed_writes_of_the_identity_and_the_rules() {
    let mut house = House::new();
    let data_dir = house.server.data_dir();
    let read = |file: &str| fs::read(data_dir.join(file)).ok();
    let files = ["member.toml", "past/rules.json"];
    let before = files.map(read);
    let obstacles = files.map(|file| block_writes(&house.server, file));

    house.server.start();
    house.server.cli().retry("gpio rule m0/lamp control --while 'm0/temp below 5 until 6'");
    house.server.wait_for_log("cannot save a spare copy of the rules");
    for obstacle in obstacles {
        fs::remove_dir(obstacle).unwrap();
    }

    for (file, old) in files.into_iter().zip(before) {
        wait::until(&format!("{file} is saved"), || read(file).is_some() && read(file) != old);
    }
}

#[test]
#[ignore = "slow"]
fn a_failed_write_deletes_the_saved_tokens_only_after_a_revocation() {
    const FILE: &str = "past/saved-access";
    let mut server = new_server();
    server.start();
    let read = || fs::read(server.data_dir().join(FILE)).ok();
    wait_for_saved_access(&server);

    let obstacle = block_writes(&server, FILE);
    let before = read();
    create_token(&server, "phone");
    server.wait_for_log("it may reject all clients");
    assert!(read() == before, "the old file stays");

    fs::remove_dir(obstacle).unwrap();
    wait::until("the write is retried", || read().is_some() && read() != before);

    block_writes(&server, FILE);
    server.cli().retry("access revoke phone");
    assert_eq!(read(), None);
}
