//! Starts, stops and adds members.
//!
//! A `Cluster` is a set of real server processes, its `boards`. A `Member` argument selects a
//! server by its name or its position, counted from 0. A member list becomes the flag
//! `--initial-cluster`, and `more` holds additional flags. A learner is a member that receives the
//! log, but does not vote.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use serde_json::json;

use crate::wait::until;

use super::{Cluster, Member, id};

impl Cluster {
    /// Starts a member with its current flags, and does not wait for it.
    pub fn spawn(&mut self, member: impl Member) {
        self.server_mut(member).spawn();
    }

    /// Kills the member if it is running, and starts it with this member list.
    pub fn respawn_with_members(
        &mut self,
        member: impl Member,
        members: &[impl Member],
        more: &[&str],
    ) {
        self.kill(member);
        self.configure(member, members, more);
        self.spawn(member);
    }

    /// Like [`Cluster::respawn_with_members`], without a name or a member list.
    pub fn respawn_with_flags(&mut self, member: impl Member, flags: &[&str]) {
        self.kill(member);
        self.set_flags(member, flags);
        self.spawn(member);
    }

    /// Starts the stopped members, and resumes the paused ones.
    pub fn resume_all(&mut self) {
        for board in &mut self.boards {
            if board.is_running() { board.resume() } else { board.spawn() }
        }
    }

    /// Like [`Cluster::resume_all`], and waits until all members are healthy.
    pub fn start_all(&mut self) {
        self.resume_all();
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

    pub fn kill(&mut self, member: impl Member) {
        self.server_mut(member).kill();
    }

    /// Stops a member with SIGTERM. Everything that it has applied is in its database afterwards.
    pub fn stop(&mut self, member: impl Member) {
        self.server_mut(member).terminate();
    }

    /// Like [`Cluster::stop`], and checks the exit status.
    pub fn terminate(&mut self, member: impl Member) {
        let status = self.server_mut(member).terminate();
        assert!(status.success(), "{status}\n{}", self.log_tail(member));
    }

    /// Waits until the member exits with an error, and returns the message.
    pub fn exit_message(&mut self, member: impl Member) -> String {
        let status = self.server_mut(member).wait_for_exit();
        let last = self.log(member).lines().last().unwrap_or_default().to_owned();
        assert_eq!(status.code(), Some(1), "{last}");
        assert!(last.starts_with("Error: "), "{last}");
        last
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

    /// Adds `member` to the member list through the member `at`, and returns its id. The request is
    /// repeated until it succeeds, because a new cluster rejects it in its first seconds.
    pub fn add_member(&self, at: impl Member, member: impl Member, is_learner: bool) -> u64 {
        let request = json!({"peerURLs": [self.peer(member)], "isLearner": is_learner});
        id(&self.call(at, "/v3/cluster/member/add", &request)["member"]["ID"])
    }

    /// Adds and starts a learner, optionally with its data on this disk. Returns its position and
    /// its id.
    pub fn spawn_learner_on(&mut self, disk: Option<&Path>) -> (usize, u64) {
        let learner = self.add_board(&format!("m{}", self.size()));
        // Member 0 receives the request, and `true` asks for a learner.
        let id = self.add_member(0, learner, true);
        if let Some(disk) = disk {
            self.keep_data_on(learner, disk);
        }
        self.respawn_with_members(learner, &self.all(), &["--initial-cluster-state=existing"]);
        (learner, id)
    }

    /// Adds and starts a learner, and waits until it follows the leader.
    pub fn join_learner(&mut self) -> (usize, u64) {
        // `None` keeps the data in the cluster's temporary directory.
        let (learner, id) = self.spawn_learner_on(None);
        until("the learner follows", || {
            self.status(learner).is_some_and(|status| status.is_learner && status.leader != 0)
        });
        (learner, id)
    }
}
