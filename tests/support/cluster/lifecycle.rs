//! Starts, stops and adds the members of a `Cluster`, which are real server processes.
//!
//! `spawn_*` methods return as soon as the process exists, and `start_*` methods wait until it is
//! healthy. A `Member` argument selects a server by its name, or by its position from 0.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use serde_json::json;

use super::{Cluster, Member, id};
use crate::wait::until;

impl Cluster {
    /// Starts a member with its current flags, and does not wait for it.
    pub fn spawn(&mut self, member: impl Member) {
        self.server_mut(member).spawn();
    }

    /// Starts the member with this `--initial-cluster` and these flags, and does not wait for it.
    /// If the member is running, it is killed first.
    pub fn spawn_with_members(
        &mut self,
        member: impl Member,
        members: &[impl Member],
        flags: &[&str],
    ) {
        self.kill(member);
        self.configure(member, members, flags);
        self.spawn(member);
    }

    /// Like [`Cluster::spawn_with_members`], without a name or a member list.
    pub fn spawn_with_flags(&mut self, member: impl Member, flags: &[&str]) {
        self.kill(member);
        self.set_flags(member, flags);
        self.spawn(member);
    }

    /// Starts the stopped members, and resumes the paused ones.
    pub fn spawn_or_resume_all(&mut self) {
        for board in &mut self.boards {
            if board.is_running() { board.resume() } else { board.spawn() }
        }
    }

    /// Like [`Cluster::spawn_or_resume_all`], and waits until all members are healthy.
    pub fn start_all(&mut self) {
        self.spawn_or_resume_all();
        for board in &mut self.boards {
            board.wait_until_ready().unwrap_or_else(|error| panic!("{error}"));
        }
    }

    pub fn signal(&self, member: impl Member, signal: Signal) {
        self.server(member).signal(signal);
    }

    /// Freezes a member. Its connections stay open.
    pub fn pause(&self, member: impl Member) {
        self.server(member).pause();
    }

    pub fn resume(&self, member: impl Member) {
        self.server(member).resume();
    }

    /// Stops a member with SIGKILL, if it is running.
    pub fn kill(&mut self, member: impl Member) {
        self.server_mut(member).kill();
    }

    /// Stops a member with SIGTERM. Everything that it has applied is in its database afterwards.
    pub fn stop(&mut self, member: impl Member) {
        self.server_mut(member).terminate();
    }

    /// Like [`Cluster::stop`], and asserts that the exit status is 0.
    pub fn stop_and_assert_success(&mut self, member: impl Member) {
        let status = self.server_mut(member).terminate();
        assert!(status.success(), "{status}\n{}", self.log_tail(member));
    }

    /// Waits until the member exits with an error, and returns the message.
    pub fn wait_for_exit_error(&mut self, member: impl Member) -> String {
        let status = self.server_mut(member).wait_for_exit();
        let last_line = self.log(member).lines().last().unwrap_or_default().to_owned();
        assert_eq!(status.code(), Some(1), "{last_line}");
        assert!(last_line.starts_with("Error: "), "{last_line}");
        last_line
    }

    /// Deletes the whole data directory of a stopped member, as if it got a new SD card.
    pub fn wipe(&self, member: impl Member) {
        assert!(!self.server(member).is_running(), "the member still runs");
        fs::remove_dir_all(self.data_dir(member)).expect("it had data");
    }

    /// Sets an environment variable for the member's next process.
    pub fn set_env(&mut self, member: impl Member, name: &str, value: &str) {
        self.server_mut(member).set_env(name, value);
    }

    /// Adds `member` to the member list through the member `via`, and returns its id. The request
    /// is repeated until it succeeds, because a new cluster rejects it in its first seconds.
    pub fn add_member(&self, via: impl Member, member: impl Member, is_learner: bool) -> u64 {
        let request = json!({"peerURLs": [self.peer_url(member)], "isLearner": is_learner});
        let response = self.call(via, "/v3/cluster/member/add", &request);
        id(&response["member"]["ID"])
    }

    /// Adds and starts a learner. Returns its position and its ID.
    pub fn spawn_learner(&mut self) -> (usize, u64) {
        let (learner, id) = self.add_stopped_learner();
        self.spawn_as_joiner(learner);
        (learner, id)
    }

    /// Like [`Cluster::spawn_learner`], with the learner's data on this disk.
    pub fn spawn_learner_on_disk(&mut self, disk: &Path) -> (usize, u64) {
        let (learner, id) = self.add_stopped_learner();
        self.keep_data_on(learner, disk);
        self.spawn_as_joiner(learner);
        (learner, id)
    }

    /// Like [`Cluster::spawn_learner`], and waits until the learner follows the leader.
    pub fn join_learner(&mut self) -> (usize, u64) {
        let (learner, id) = self.spawn_learner();
        until("the learner follows", || {
            self.status(learner).is_some_and(|status| status.is_learner && status.leader != 0)
        });
        (learner, id)
    }

    fn add_stopped_learner(&mut self) -> (usize, u64) {
        let learner = self.add_board(&format!("m{}", self.size()));
        let first_member = 0;
        let is_learner = true;
        (learner, self.add_member(first_member, learner, is_learner))
    }

    fn spawn_as_joiner(&mut self, member: usize) {
        self.spawn_with_members(member, &self.all(), &["--initial-cluster-state=existing"]);
    }
}
