//! Sends requests to the members of a `Cluster`, and waits for the cluster to reach a state.
//!
//! A `Member` argument selects a server by its name, or by its position from 0. Methods that return
//! a member return its position. Every wait fails the test after `TIMEOUT`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Cluster, Member, STATUS_TIMEOUT, Status, id, u64_or_zero};
use crate::cli::Cli;
use crate::client::{CallError, Client, number};
use crate::wait::{TIMEOUT, until, until_ok};

impl Cluster {
    pub fn client(&self, member: impl Member) -> Client {
        self.server(member).client()
    }

    /// Runs commands against this member.
    pub fn cli(&self, member: impl Member) -> Cli {
        self.server(member).cli()
    }

    /// Repeats a request until it succeeds.
    pub fn call(&self, member: impl Member, path: &str, body: &Value) -> Value {
        self.client(member).retry(TIMEOUT, |client| client.call(path, body))
    }

    /// Repeats a put until it succeeds.
    pub fn put(&self, member: impl Member, key: &str, value: &str) {
        self.client(member).retry(TIMEOUT, |client| client.put(key.as_bytes(), value.as_bytes()));
    }

    /// Repeats a linearizable read until it succeeds.
    pub fn value(&self, member: impl Member, key: &str) -> Option<String> {
        let result = self.client(member).retry(TIMEOUT, |client| client.get(key.as_bytes()));
        result.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
    }

    /// Returns whether the member serves a linearizable read now.
    pub fn can_read(&self, member: impl Member) -> bool {
        // The key need not exist.
        self.client(member).with_timeout(STATUS_TIMEOUT).get(b"alive").is_ok()
    }

    /// Waits until the member serves a linearizable read. It has a leader then, and is up to date.
    ///
    /// A board that joins by URL can serve reads before the cluster has stored its client URLs, so
    /// this waits for them too.
    pub fn wait_until_serving(&mut self, member: impl Member) {
        until_ok(TIMEOUT, || {
            let exit = self.server_mut(member).exit_status();
            assert!(exit.is_none(), "the member exited: {exit:?}\n{}", self.log_tail(member));

            let mut client = self.client(member).with_timeout(STATUS_TIMEOUT);
            client.get(b"alive")?;

            let list = client.call("/v3/cluster/member/list", &json!({}))?;
            if !lists_own_client_url(&list) {
                let problem = format!("the member has not published its client URLs: {list}");
                return Err(CallError::Unknown(problem));
            }
            Ok(())
        });
    }

    pub fn wait_for_log(&self, member: impl Member, text: &str) {
        until(&format!("{} logs {text:?}", self.name_of(member)), || {
            self.log(member).contains(text)
        });
    }

    /// Returns `None` if the member is stopped or does not respond.
    pub fn status(&self, member: impl Member) -> Option<Status> {
        if !self.server(member).is_running() {
            return None;
        }

        let mut client = self.client(member).with_timeout(STATUS_TIMEOUT);
        let response = client.call("/v3/maintenance/status", &json!({})).ok()?;
        let header = &response["header"];
        Some(Status {
            cluster: u64_or_zero(&header["cluster_id"]),
            id: u64_or_zero(&header["member_id"]),
            leader: u64_or_zero(&response["leader"]),
            term: number(&response["raftTerm"]).unwrap_or(0),
            revision: number(&header["revision"]).unwrap_or(0),
            is_learner: response["isLearner"] == true,
        })
    }

    /// Returns the status of a running member. A busy machine may need several attempts.
    pub fn wait_for_status(&self, member: impl Member) -> Status {
        until_ok(TIMEOUT, || self.status(member).ok_or("the member does not report its status"))
    }

    pub fn id(&self, member: impl Member) -> u64 {
        self.wait_for_status(member).id
    }

    /// The ids of all members by name, from a linearizable read. A member that has never served has
    /// an empty name.
    pub fn member_ids(&self, via: impl Member) -> BTreeMap<String, u64> {
        let response = self.call(via, "/v3/cluster/member/list", &json!({"linearizable": true}));

        let mut ids = BTreeMap::new();
        for member in response["members"].as_array().expect("a member list") {
            let name = member["name"].as_str().unwrap_or_default();
            ids.insert(name.to_owned(), id(&member["ID"]));
        }
        ids
    }

    /// Waits until all running members agree on a leader, and returns it.
    pub fn leader(&self) -> usize {
        until_ok(TIMEOUT, || self.agreed_leader().ok_or("the members do not agree on a leader"))
    }

    fn agreed_leader(&self) -> Option<usize> {
        let mut statuses = Vec::new();
        for member in self.all() {
            if self.server(member).is_running() {
                statuses.push((member, self.status(member)?));
            }
        }

        let (leader, leader_status) = statuses.iter().find(|(_, status)| is_leader(status))?;
        let all_agree = statuses.iter().all(|(_, status)| status.leader == leader_status.id);
        all_agree.then_some(*leader)
    }

    /// Returns the one of these members that reports being the leader. If several do, the newest
    /// term wins.
    pub fn leader_among(&self, members: &[usize]) -> usize {
        until_ok(TIMEOUT, || {
            let mut leaders = Vec::new();
            for &member in members {
                if let Some(status) = self.status(member).filter(is_leader) {
                    leaders.push((member, status.term));
                }
            }
            let newest = leaders.into_iter().max_by_key(|&(_, term)| term);
            newest.map(|(leader, _)| leader).ok_or("there is no leader")
        })
    }

    /// Like [`Cluster::leader`], for a cluster whose members may be cut off from each other.
    pub fn newest_leader(&self) -> usize {
        self.leader_among(&self.all())
    }

    /// The first member that is not the leader.
    pub fn follower(&self) -> usize {
        self.all_but(self.leader())[0]
    }

    /// Makes this member the leader.
    pub fn move_leader_to(&self, member: usize) {
        let request = json!({"targetID": self.id(member).to_string()});
        until_ok(TIMEOUT, || {
            let leader = self.newest_leader();
            if leader == member {
                return Ok(());
            }

            // Even after a successful transfer, the next attempt must confirm the new leader.
            let mut client = self.client(leader).with_timeout(Duration::from_secs(2));
            Err(client.call("/v3/maintenance/transfer-leadership", &request))
        });
    }

    /// Deactivates all alarms, and returns their number. The next check may raise them again.
    pub fn disarm_alarms(&self) -> usize {
        let leader = self.newest_leader();
        // An empty request lists the active alarms.
        let response = self.call(leader, "/v3/maintenance/alarm", &json!({}));
        let alarms = response["alarms"].as_array().map_or(&[][..], Vec::as_slice);
        for alarm in alarms {
            let request = json!({
                "action": "DEACTIVATE",
                "alarm": alarm["alarm"],
                "memberID": alarm["memberID"],
            });
            self.call(leader, "/v3/maintenance/alarm", &request);
        }
        alarms.len()
    }

    /// Waits until all members have reached `revision`, and checks that their data at that revision
    /// is equal.
    pub fn assert_same_data_at(&self, revision: i64) {
        let mut hashes = Vec::new();
        for member in self.all() {
            self.wait_until_at_revision(member, revision);
            hashes.push(self.hash_at(member, revision));
        }

        let all_equal = hashes.iter().all(|hash| *hash == hashes[0]);
        assert!(all_equal, "members differ at {revision}: {hashes:?}");
    }

    fn wait_until_at_revision(&self, member: usize, revision: i64) {
        until(&format!("{} reaches revision {revision}", self.name_of(member)), || {
            self.status(member).is_some_and(|status| status.revision >= revision)
        });
    }

    /// Returns the hash of the member's history, and the compacted revision at which it begins.
    fn hash_at(&self, member: usize, revision: i64) -> Value {
        let request = json!({"revision": revision.to_string()});
        let response =
            self.client(member).call("/v3/maintenance/hashkv", &request).expect("a hash");
        json!([response["hash"], response["compact_revision"]])
    }
}

fn is_leader(status: &Status) -> bool {
    status.id == status.leader
}

/// Returns whether a member list has a client URL for the member that sent the list.
fn lists_own_client_url(list: &Value) -> bool {
    let own_id = &list["header"]["member_id"];
    let mut members = list["members"].as_array().into_iter().flatten();
    let own = members.find(|member| member["ID"] == *own_id);
    own.is_some_and(|own| own["clientURLs"].get(0).is_some())
}
