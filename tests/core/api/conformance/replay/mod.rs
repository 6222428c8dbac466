//! Loads the recorded cases, and replays them against a server. The tests of `solder-core` also use
//! this module.

mod compare;
mod expectation;
mod placeholders;
mod request;
mod runner;
mod step;
mod stream;

use std::net::SocketAddr;
use std::path::Path;
use std::{env, fs};

use serde_json::Value;
use test_support::repo_path;

use self::runner::{Failure, run_steps};
use self::step::Step;

/// The member of a cluster that receives the requests.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Role {
    Leader,
    Follower,
}

/// The groups and cases whose recorded member list or alarms are those of a single member.
pub(crate) const SINGLE_MEMBER_ONLY: [&str; 3] =
    ["cluster", "maintenance_corrupt", "maintenance_nospace"];

/// The cases that get up to three attempts. On a busy machine, short leases expire too early.
const TIMING_SENSITIVE: [&str; 4] =
    ["json_body", "lease_expiry", "maintenance_basic", "watch_lease_expiry"];

/// A follower rejects all requests to this path.
const LEADER_ONLY_PATH: &str = "/v3/maintenance/transfer-leadership";

pub(crate) struct Case {
    pub(crate) name: String,
    steps: Vec<Step>,
    /// Whether the case needs a new, empty store. The other cases share one.
    pub(crate) needs_empty_store: bool,
}

impl Case {
    fn load(path: &Path) -> Case {
        let json: Value = serde_json::from_slice(&fs::read(path).unwrap())
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Case {
            name: path.file_stem().unwrap().to_string_lossy().into_owned(),
            steps: json["steps"].as_array().unwrap().iter().cloned().map(Step::new).collect(),
            needs_empty_store: json["needs_fresh"] == true,
        }
    }

    pub(crate) fn group(&self) -> &str {
        self.name.split('_').next().unwrap()
    }

    pub(crate) fn has_name_or_group(&self, name: &str) -> bool {
        self.name == name || self.group() == name
    }

    /// Returns false if the variable `CASE` names another case.
    pub(crate) fn is_selected(&self) -> bool {
        env::var("CASE").ok().is_none_or(|name| name == self.name)
    }

    pub(crate) fn can_run_in_cluster(&self) -> bool {
        !SINGLE_MEMBER_ONLY.iter().any(|name| self.has_name_or_group(name))
    }

    pub(crate) fn run(&self, address: SocketAddr) -> Vec<Failure> {
        self.run_in_cluster(|| (address, Role::Leader))
    }

    /// Runs the case at the member that `find_member` returns. Returns the failures of the last
    /// attempt.
    pub(crate) fn run_in_cluster(
        &self,
        find_member: impl Fn() -> (SocketAddr, Role),
    ) -> Vec<Failure> {
        let attempts_max = if TIMING_SENSITIVE.contains(&self.name.as_str()) { 3 } else { 1 };

        let mut failures = Vec::new();
        for _ in 0..attempts_max {
            let (address, role) = find_member();
            let mut steps = self.steps.clone();
            if role == Role::Follower {
                steps.retain(|step| step.path() != LEADER_ONLY_PATH);
            }

            failures = run_steps(address, &self.name, &steps);
            if failures.is_empty() {
                break;
            }
        }
        failures
    }
}

pub(crate) fn load_cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for entry in fs::read_dir(repo_path("tests/core/api/conformance/cases")).unwrap() {
        cases.push(Case::load(&entry.unwrap().path()));
    }
    cases.sort_by(|a, b| a.name.cmp(&b.name));
    cases
}

#[track_caller]
pub(crate) fn assert_no_failures(failures: &[Failure]) {
    let lines: Vec<String> = failures.iter().map(Failure::to_string).collect();
    assert!(failures.is_empty(), "{} steps failed:\n{}", failures.len(), lines.join("\n"));
}
