//! Counts the results of `/health`, `/livez` and `/readyz` for `/metrics`.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::codec::prometheus::{MetricsWriter, metrics};

#[derive(Default)]
pub(crate) struct ProbeCounters {
    health: RefCell<ProbeResults>,
    /// The checks that have run, by the names of the probe and the check.
    checks: RefCell<BTreeMap<(&'static str, &'static str), ProbeResults>>,
}

#[derive(Default)]
struct ProbeResults {
    successes: u64,
    failures: u64,
    is_passing: bool,
}

impl ProbeResults {
    fn record(&mut self, has_passed: bool) {
        self.is_passing = has_passed;
        if has_passed {
            self.successes += 1;
        } else {
            self.failures += 1;
        }
    }
}

impl ProbeCounters {
    pub(super) fn count_health(&self, has_passed: bool) {
        self.health.borrow_mut().record(has_passed);
    }

    pub(super) fn count_check(&self, probe: &'static str, check: &'static str, has_passed: bool) {
        self.checks.borrow_mut().entry((probe, check)).or_default().record(has_passed);
    }

    pub(super) fn write(&self, page: &mut MetricsWriter) {
        let mut latest = Vec::new();
        let mut totals = Vec::new();
        for ((probe, check), results) in self.checks.borrow().iter() {
            latest
                .push((format!(r#"name="{check}",type="{probe}""#), u8::from(results.is_passing)));
            for (status, count) in [("error", results.failures), ("success", results.successes)] {
                totals.push((format!(r#"name="{check}",status="{status}",type="{probe}""#), count));
            }
        }

        let health = self.health.borrow();
        metrics! { page,
            counter "etcd_server_health_success" = health.successes, "The total number of successful health checks.";
            counter "etcd_server_health_failures" = health.failures, "The total number of failed health checks.";
            gauges "etcd_server_healthcheck" = latest, "Whether each liveness and readiness check passed when it last ran.";
            counters "etcd_server_healthchecks_total" = totals, "The total number of runs of each liveness and readiness check.";
        }
    }
}
