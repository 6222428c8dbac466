//! Injects each fault, expects its condition in `solder status -w json`, applies the fix, and
//! expects the condition to clear.

use std::fs;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::fault::SmallDisk;
use test_support::program::skip_on_etcd;
use test_support::server::free_address;
use test_support::wait::{TIMEOUT, until, until_ok};
use test_support::{program, skip};

use super::{full_disks, get, post};

/// `solder status` runs at member 0. Most faults hit member 2, so the condition must travel between
/// boards.
struct Rig {
    cluster: Cluster,
    helper: Option<Child>,
    disk: Option<SmallDisk>,
}

enum Fix {
    /// Runs the command in the condition's `fix` that begins with these words.
    Suggested(&'static str),
    ByHand(fn(&mut Rig)),
}

/// `inject` returns `None` if this machine cannot produce the fault.
fn check(code: &str, subject: &str, inject: fn(&mut Rig) -> Option<()>, fix: Fix) {
    if skip_on_etcd() {
        return;
    }
    let mut rig = Rig { cluster: Cluster::with_voters(3), helper: None, disk: None };
    rig.cluster.move_leader_to(1);
    until_ok(TIMEOUT, || rig.find(code).map_or(Ok(()), Err));
    if inject(&mut rig).is_none() {
        return;
    }
    let condition = until_ok(TIMEOUT, || {
        rig.find(code).ok_or_else(|| format!("no {code} in {}", rig.solder(0, &["status"]).1))
    });
    assert_eq!(condition["subject"], subject, "{condition}");

    // Each status collects the conditions again, and omits those of a member that responds late.
    until_ok(TIMEOUT, || {
        let (status, text) = rig.solder(0, &["status"]);
        let is_shown = text.contains(&format!("[{code}] {subject}: ")) || code == "server-down";
        if status == 1 && is_shown { Ok(()) } else { Err(text) }
    });

    let severity = condition["severity"].as_str().expect("a severity");
    let series = format!(
        "solder_cluster_condition{{code=\"{code}\",severity=\"{severity}\",subject=\"{subject}\"}} 1"
    );
    if code != "server-down" {
        until("the condition is a metric", || rig.has_metric(&series));
    }

    match fix {
        Fix::ByHand(repair) => repair(&mut rig),
        Fix::Suggested(start) => {
            let fix = condition["fix"].as_str().expect("a fix");
            let command = fix
                .split('`')
                .find(|span| span.starts_with(start))
                .unwrap_or_else(|| panic!("{fix}"));
            let arguments: Vec<&str> = command.split(' ').skip(1).collect();
            until_ok(TIMEOUT, || {
                Some(rig.solder(0, &arguments))
                    .filter(|(status, _)| *status != 0)
                    .map_or(Ok(()), Err)
            });
        }
    }
    until_ok(TIMEOUT, || rig.find(code).map_or(Ok(()), Err));
    until("the metric is gone", || !rig.has_metric(&series));
}

macro_rules! faults {
    ($($test:ident: $code:literal of $subject:literal, $inject:expr, $fix:expr;)*) => {
        $(#[test]
        fn $test() {
            check($code, $subject, $inject, $fix);
        })*
    };
}

faults! {
    offline_board: "board-offline" of "m2", |rig| rig.kill(&[2]), Fix::Suggested("solder member remove");
    lost_quorum: "no-quorum" of "cluster", |rig| rig.kill(&[1, 2]), Fix::ByHand(|rig| rig.cluster.spawn(1));
    stopped_server: "server-down" of "cluster", |rig| rig.kill(&[0]), Fix::ByHand(|rig| rig.cluster.start_all());
    full_disk: "disk-full" of "m2", Rig::fill_disk, Fix::ByHand(|rig| rig.disk.as_ref().expect("a disk").free());
    slow_disk: "disk-slow" of "m2", |rig| rig.delay_syncs(300, 8, 1), Fix::ByHand(Rig::speed_up_disk);
    hanging_disk: "board-stalled" of "m2", |rig| rig.delay_syncs(100_000, 14, 500_000), Fix::ByHand(Rig::speed_up_disk);
    alarm: "alarm-nospace" of "m2", Rig::raise_alarm, Fix::Suggested("solder alarm disarm");
    unpublished_services: "services-not-running" of "m2", Rig::block_services, Fix::ByHand(|rig| rig.ok(0, &["alarm", "disarm"]));
    damaged_services: "services-missing" of "m2", Rig::damage_services, Fix::ByHand(Rig::add_service);
    service_of_offline_board: "service-down" of "web on m2", Rig::lose_service, Fix::ByHand(|rig| rig.cluster.spawn(2));
    missing_broker: "mqtt-not-running" of "m2", Rig::lose_broker, Fix::ByHand(Rig::start_broker);
    unreadable_device_keys: "devices-not-running" of "m2", Rig::flood_devices, Fix::ByHand(|rig| rig.ok(0, &["del", "--prefix", "devices/x/"]));
    missing_sensor: "device-failed" of "m2/temp", Rig::lose_sensor, Fix::ByHand(|rig| fs::write(rig.cluster.dir(2).join("temp"), "21").expect("space"));
    split_cluster: "cluster-split" of "cluster", |rig| rig.force(2), Fix::Suggested("solder member remove");
    split_seen_by_the_recovered_board: "cluster-split" of "cluster", |rig| rig.force(0), Fix::ByHand(|rig| _ = rig.kill(&[1, 2]));
    replaced_cluster: "cluster-replaced" of "cluster", |rig| rig.kill(&[1]).and_then(|()| rig.force(2)), Fix::ByHand(Rig::rejoin);
    returned_board: "old-board-online" of "cluster", |rig| rig.kill(&[1]).and_then(|()| rig.force(0)), Fix::ByHand(|rig| _ = rig.kill(&[2]));
    leftover_setting: "force-new-cluster-set" of "m0", |rig| rig.set_force("true"), Fix::ByHand(|rig| _ = rig.set_force("false"));
}

impl Rig {
    fn solder(&self, member: usize, arguments: &[&str]) -> (i32, String) {
        let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
        command
            .env_clear()
            .arg(format!("--endpoints={}", self.cluster.address(member)))
            .args(arguments);
        let output = command.stdin(Stdio::null()).output().expect("it runs");
        let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
        (output.status.code().expect("a status"), String::from_utf8(text).expect("UTF-8"))
    }

    fn ok(&self, member: usize, arguments: &[&str]) {
        until_ok(TIMEOUT, || {
            Some(self.solder(member, arguments))
                .filter(|(status, _)| *status != 0)
                .map_or(Ok(()), Err)
        });
    }

    fn find(&self, code: &str) -> Option<Value> {
        let status: Value = until_ok(TIMEOUT, || {
            serde_json::from_str(&self.solder(0, &["status", "-w", "json"]).1)
        });

        // On a busy machine, the disks of the other members may really be slow.
        let is_injected = |condition: &Value| code != "disk-slow" || condition["subject"] == "m2";
        status["conditions"]
            .as_array()
            .expect("conditions")
            .iter()
            .find(|condition| condition["code"] == code && is_injected(condition))
            .cloned()
    }

    fn has_metric(&self, series: &str) -> bool {
        let (_, page) = get(self.cluster.address(0), "/metrics");
        page.as_str().is_some_and(|page| page.contains(series))
    }

    fn kill(&mut self, members: &[usize]) -> Option<()> {
        members.iter().for_each(|member| self.cluster.kill(member));
        Some(())
    }

    fn restart(&mut self, member: usize, flags: &[&str]) -> Option<()> {
        self.cluster.respawn_with_members(member, &[0, 1, 2], flags);
        self.cluster.wait_until_serving(member);
        Some(())
    }

    fn configure(&mut self, config: &str) -> Option<()> {
        let path = self.cluster.dir(2).join("solder.toml");
        fs::write(&path, config).expect("space");
        self.restart(2, &[&format!("--config-file={}", path.display())])
    }

    fn force(&mut self, member: usize) -> Option<()> {
        self.restart(member, &["--force-new-cluster"])
    }

    fn set_force(&mut self, value: &str) -> Option<()> {
        self.cluster.set_env(0, "SOLDER_FORCE_NEW_CLUSTER", value);
        self.restart(0, &[])
    }

    fn rejoin(&mut self) {
        self.cluster.kill(0);
        self.cluster.wipe(0);
        self.cluster.add_member(2, 0, false);
        self.cluster.respawn_with_members(0, &[0, 2], &["--initial-cluster-state=existing"]);
        self.cluster.wait_until_serving(0);
    }

    fn fill_disk(&mut self) -> Option<()> {
        let disk = self.disk.insert(SmallDisk::mount(64 << 20)?);
        self.cluster.stop(2);
        full_disks::move_to(&self.cluster, 2, disk.path());
        full_disks::fill(&mut self.cluster, 2, disk);
        let is_true = |rig: &Rig| {
            rig.solder(0, &["status"]).1.contains("no failover: writes stop if m0 or m1 fails")
        };
        until("the full board is not counted as a spare", || is_true(self));
        let metric = "solder_condition{code=\"disk-full\",severity=\"error\",subject=\"m2\"} 1";
        until("the metric is there", || {
            get(self.cluster.address(2), "/metrics")
                .1
                .as_str()
                .is_some_and(|page| page.contains(metric))
        });
        Some(())
    }

    fn delay_syncs(&mut self, delay_ms: u32, puts: usize, bytes: usize) -> Option<()> {
        (skip::require_root("to trace a server") && skip::require_programs(&["strace"]))
            .then_some(())?;
        let (id, inject) =
            (self.cluster.server(2).pid(), format!("inject=fdatasync:delay_exit={delay_ms}ms"));
        let mut strace = Command::new("strace");
        strace.args([
            "-f",
            "-qq",
            "-o",
            "/dev/null",
            "-e",
            "trace=fdatasync",
            "-e",
            &inject,
            "-p",
            &id.to_string(),
        ]);
        self.helper = Some(strace.spawn().expect("it starts"));
        let is_traced = |task: fs::DirEntry| {
            fs::read_to_string(task.path().join("status"))
                .is_ok_and(|status| !status.contains("TracerPid:\t0\n"))
        };
        until("strace is attached", || {
            fs::read_dir(format!("/proc/{id}/task")).expect("it runs").flatten().all(is_traced)
        });
        // With one more member down, each put waits for a sync of the slow one.
        let is_paced = bytes == 1;
        if is_paced {
            self.cluster.move_leader_to(0);
            self.cluster.kill(1);
        }
        (0..puts).for_each(|_| self.cluster.put(0, "k", &"v".repeat(bytes)));
        Some(())
    }

    fn speed_up_disk(&mut self) {
        self.stop_helper();
        until("the disk is fast again", || {
            self.cluster.put(0, "k", "v");
            self.find("disk-slow").is_none()
        });
    }

    fn raise_alarm(&mut self) -> Option<()> {
        let alarm = json!({ "action": "ACTIVATE", "alarm": "NOSPACE", "memberID": self.cluster.id(2).to_string() });
        assert_eq!(
            post(self.cluster.address(0), "/v3/maintenance/alarm", &alarm.to_string()).0,
            200
        );
        Some(())
    }

    fn block_services(&mut self) -> Option<()> {
        self.raise_alarm()?;
        assert_eq!(post(self.cluster.address(2), "/services/web", "port=80&check=off").0, 200);
        Some(())
    }

    fn add_service(&mut self) {
        self.ok(2, &["service", "add", "web", "--port=8080", "--check=off"]);
    }

    fn damage_services(&mut self) -> Option<()> {
        fs::write(self.cluster.data_dir(2).join("services.toml"), "[[[").expect("space");
        self.restart(2, &[])
    }

    fn lose_service(&mut self) -> Option<()> {
        self.add_service();
        until("it is published", || self.cluster.value(0, "services/web/m2").is_some());
        self.cluster.kill(2);
        until("its key has expired", || self.cluster.value(0, "services/web/m2").is_none());
        let (_, list) = self.solder(0, &["service", "list"]);
        assert!(list.contains(":8080") && list.contains("down, because m2 is offline"), "{list}");
        assert_eq!(self.solder(0, &["service", "resolve", "web"]).0, 1);
        Some(())
    }

    fn lose_broker(&mut self) -> Option<()> {
        skip::require_programs(&["mosquitto"]).then_some(())?;
        let address = free_address();
        let listener =
            format!("listener {} {}\nallow_anonymous true\n", address.port(), address.ip());
        fs::write(self.cluster.dir(2).join("broker.conf"), listener).expect("space");
        self.configure(&format!("mqtt = \"mqtt://{address}\"\n"))
    }

    fn start_broker(&mut self) {
        let mut broker = Command::new("mosquitto");
        self.helper = Some(
            broker
                .arg("-c")
                .arg(self.cluster.dir(2).join("broker.conf"))
                .stderr(Stdio::null())
                .spawn()
                .expect("it starts"),
        );
    }

    fn flood_devices(&mut self) -> Option<()> {
        (0..7).for_each(|number| {
            self.cluster.put(0, &format!("devices/x/d{number}/set"), &"v".repeat(1_300_000))
        });
        self.configure("gpio = \"simulated\"\n")
    }

    fn lose_sensor(&mut self) -> Option<()> {
        let file = self.cluster.dir(2).join("temp");
        self.configure(&format!(
            "gpio = \"simulated\"\n[devices.temp]\nsensor = \"{}\"\ninterval = \"1s\"\n",
            file.display()
        ))
    }

    fn stop_helper(&mut self) {
        if let Some(mut helper) = self.helper.take() {
            helper.kill().expect("it is a child");
            helper.wait().expect("it is a child");
        }
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.stop_helper();
    }
}

/// A restart must not evict the boards that have joined since the variable was set.
#[test]
fn a_leftover_variable_forces_a_new_cluster_only_once() {
    if skip_on_etcd() {
        return;
    }
    let mut rig = Rig { cluster: Cluster::with_voters(3), helper: None, disk: None };
    rig.kill(&[1, 2]);
    rig.set_force("true");
    rig.cluster.wipe(1);
    rig.cluster.add_member(0, 1, false);
    rig.cluster.respawn_with_members(1, &[0, 1], &["--initial-cluster-state=existing"]);
    rig.cluster.wait_until_serving(1);
    rig.restart(0, &[]);
    // The new member may not have published its name yet.
    until("both members are listed", || rig.cluster.member_ids(0).into_keys().eq(["m0", "m1"]));

    // After a start without the variable, it can be used again.
    rig.set_force("false");
    rig.set_force("true");
    assert_eq!(rig.cluster.member_ids(0).into_keys().collect::<Vec<_>>(), ["m0"]);
}

#[test]
fn without_a_quorum_only_instances_that_respond_are_resolved() {
    if skip_on_etcd() {
        return;
    }
    let mut rig = Rig { cluster: Cluster::with_voters(3), helper: None, disk: None };
    let alive = rig.cluster.address(0).to_string();
    rig.cluster.put(0, "services/web/alive", &alive);
    rig.cluster.put(0, "services/web/dead", &rig.cluster.address(2).to_string());
    rig.kill(&[1, 2]);
    until("the leader is gone", || {
        rig.find("no-quorum")
            .is_some_and(|one| one["fix"].to_string().contains("sudo solder recover"))
    });
    assert_eq!(rig.solder(0, &["service", "resolve", "web"]), (0, format!("{alive}\n")));
    let (_, instances) = get(rig.cluster.address(0), "/services/web");
    assert_eq!(
        (&instances["alive"]["healthy"], &instances["dead"]["healthy"]),
        (&json!(true), &json!(false))
    );
    let (_, error) = rig.solder(0, &["--command-timeout=2s", "put", "k", "v"]);
    assert!(
        error.contains("no leader") && !error.contains("recover"),
        "errors wait ten minutes: {error}"
    );
}

#[test]
fn a_member_that_cannot_reach_the_leader_promises_no_election() {
    if skip_on_etcd() {
        return;
    }
    let Some(cluster) = Cluster::in_namespaces(3).map(Cluster::bootstrap) else { return };
    let leader = cluster.leader();
    let cut = (leader + 1) % 3;
    let has_condition = || !cluster.server(cut).conditions("leader-unreachable").is_empty();
    cluster.net().cut_both(leader, cut);
    until("it reports the cause", has_condition);
    cluster.net().heal_all();
    until("the condition clears", || !has_condition());
}
