//! A *condition* is a problem that `solder status` reports, with a code, a subject and a fix.
//!
//! Most tests here inject a fault into a cluster of three members, expect its condition, repair the
//! fault, and expect the condition to clear. They read the status at member 0, and most faults
//! affect member 2, so the condition must travel between the members.
//!
//! The code names the kind of problem, such as `disk-full`. The subject is what it affects, such as
//! `m2` or `cluster`. The members are real server processes named `m0` to `m2`.

mod devices;
mod disks;
mod quorum;
mod services;

use std::fs;

use serde_json::{Value, json};
use test_support::{Cluster, require, wait};

use crate::cluster::helpers::metrics::{Metrics, wait_for_metric};
use crate::cluster::helpers::requests::elements;

/// The condition that a test is about.
struct Expected {
    code: &'static str,
    subject: &'static str,
}

/// Three members, and the condition that their status should report.
struct ConditionFixture {
    cluster: Cluster,
    expected: Expected,
}

/// Checking the condition.
impl ConditionFixture {
    /// Starts a cluster that member 1 leads.
    fn start(expected: Expected) -> ConditionFixture {
        require::solder();
        let fixture = ConditionFixture { cluster: Cluster::with_voters(3), expected };
        fixture.cluster.move_leader_to(1);
        // The condition must be absent before the test injects its fault.
        fixture.wait_until_cleared();
        fixture
    }

    /// Waits until the condition is in the JSON status, the text status and the metrics.
    #[track_caller]
    fn wait_until_in_status_and_metrics(&self) -> Value {
        let condition = self.wait_until_in_json_status();

        // Each status collects the conditions again, and omits those of a member that responds
        // late.
        let heading = format!("[{}] {}: ", self.expected.code, self.expected.subject);
        wait::until_ok(wait::TIMEOUT, || {
            let output = self.cluster.cli(0).run("status");
            // `solder status` exits with 1 when it reports a problem.
            let is_shown = output.code == Some(1) && output.stdout.contains(&heading);
            if is_shown { Ok(()) } else { Err(output) }
        });

        let severity = condition["severity"].as_str().unwrap();
        wait_for_metric(&self.cluster, 0, &self.series(severity), 1.0);
        condition
    }

    /// Waits until the condition is in neither the status nor the metrics.
    #[track_caller]
    fn wait_until_cleared(&self) {
        wait::until("the condition clears", || self.find_condition().is_none());
        for severity in ["error", "warning", "info"] {
            wait::until("the metric disappears", || {
                Metrics::scrape(&self.cluster, 0).value(&self.series(severity)).is_none()
            });
        }
    }

    /// Waits until `solder status -w json` lists the condition, and returns the condition.
    #[track_caller]
    fn wait_until_in_json_status(&self) -> Value {
        let condition = wait::until_ok(wait::TIMEOUT, || {
            self.find_condition().ok_or_else(|| self.cluster.cli(0).run("status"))
        });
        assert_eq!(condition["subject"], self.expected.subject, "{condition}");
        condition
    }

    fn find_condition(&self) -> Option<Value> {
        let status: Value = wait::until_ok(wait::TIMEOUT, || {
            serde_json::from_str(&self.cluster.cli(0).run("status -w json").stdout)
        });

        for condition in elements(&status["conditions"]) {
            // On a busy machine, the disks of the other members may really be slow.
            let is_unrelated =
                self.expected.code == "disk-slow" && condition["subject"] != self.expected.subject;
            if condition["code"] == self.expected.code && !is_unrelated {
                return Some(condition.clone());
            }
        }
        None
    }

    /// Returns the name and labels of the condition's Prometheus metric.
    fn series(&self, severity: &str) -> String {
        let Expected { code, subject } = self.expected;
        format!(
            r#"solder_cluster_condition{{code="{code}",severity="{severity}",subject="{subject}"}}"#
        )
    }
}

/// Steps that several tests share.
impl ConditionFixture {
    /// Runs the command that the condition's fix suggests in backticks, and that begins with
    /// `prefix`.
    #[track_caller]
    fn run_suggested_command(&self, condition: &Value, prefix: &str) {
        let fix = condition["fix"].as_str().unwrap();
        let Some(command) = fix.split('`').find(|span| span.starts_with(prefix)) else {
            panic!("the fix does not suggest `{prefix}`: {fix}");
        };
        self.cluster.cli(0).retry(command.trim_start_matches("solder "));
    }

    fn restart_with_flags(&mut self, member: &str, flags: &[&str]) {
        self.cluster.spawn_with_members(member, &self.cluster.all(), flags);
        self.cluster.wait_until_serving(member);
    }

    fn restart_with_config(&mut self, member: &str, config: &str) {
        let path = self.cluster.dir(member).join("solder.toml");
        fs::write(&path, config).unwrap();
        self.restart_with_flags(member, &[&format!("--config-file={}", path.display())]);
    }

    fn raise_nospace_alarm(&self, member: &str) {
        let id = self.cluster.id(member).to_string();
        let request = json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": id});
        self.cluster.call(0, "/v3/maintenance/alarm", &request);
    }
}
