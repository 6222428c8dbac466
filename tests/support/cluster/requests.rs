//! Sends requests to members, and waits for the cluster to reach a state.
//!
//! A `Cluster` is a set of real server processes, its `boards`. A `Member` argument selects a
//! server by its name or its position, counted from 0. Methods that return a `usize` for a member
//! return that position. Every wait fails the test after `TIMEOUT`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use crate::cli::Cli;
use crate::client::{CallError, Client, number};
use crate::wait::{TIMEOUT, until, until_ok};

use super::{Cluster, Member, STATUS_TIMEOUT, Status, id, u64_or_zero};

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
        let rows = self.client(member).retry(TIMEOUT, |client| client.get(key.as_bytes())).kvs;
        rows.first().map(|row| String::from_utf8_lossy(&row.value).into_owned())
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
            let mut members = list["members"].as_array().into_iter().flatten();
            let own = members.find(|listed| listed["ID"] == list["header"]["member_id"]);
            match own.and_then(|own| own["clientURLs"].get(0)) {
                Some(_) => Ok(()),
                None => Err(CallError::Unknown(format!(
                    "the member has not published its client URLs: {list}"
                ))),
            }
        });
    }

    pub fn wait_for_log(&self, member: impl Member, text: &str) {
        until(&format!("{} logs {text:?}", self.names[member.position(self)]), || {
            self.log(member).contains(text)
        });
    }

    /// Returns `None` if the member is stopped or does not respond.
    pub fn status(&self, member: impl Member) -> Option<Status> {
        let mut client = self
            .server(member)
            .is_running()
            .then(|| self.client(member).with_timeout(STATUS_TIMEOUT))?;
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
    pub fn member_ids(&self, at: impl Member) -> BTreeMap<String, u64> {
        let response = self.call(at, "/v3/cluster/member/list", &json!({"linearizable": true}));
        let entry = |member: &Value| {
            (member["name"].as_str().unwrap_or_default().to_owned(), id(&member["ID"]))
        };
        response["members"].as_array().expect("a member list").iter().map(entry).collect()
    }

    /// The leader, once all running members agree on it.
    pub fn leader(&self) -> usize {
        let agreed = || {
            let running = self.all().into_iter().filter(|member| self.boards[*member].is_running());
            let statuses: Vec<_> = running
                .map(|member| Some((member, self.status(member)?)))
                .collect::<Option<_>>()?;
            let (leader, own) = statuses.iter().find(|(_, status)| status.id == status.leader)?;
            statuses.iter().all(|(_, status)| status.leader == own.id).then_some(*leader)
        };
        until_ok(TIMEOUT, || agreed().ok_or("the members do not agree on a leader"))
    }

    /// Returns the one of these members that reports being the leader. If several do, the newest
    /// term wins.
    pub fn leader_among(&self, members: &[usize]) -> usize {
        until_ok(TIMEOUT, || {
            let statuses =
                members.iter().filter_map(|member| Some((*member, self.status(member)?)));
            let newest = statuses
                .filter(|(_, status)| status.id == status.leader)
                .max_by_key(|(_, status)| status.term);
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
        until_ok(TIMEOUT, || match self.newest_leader() {
            leader if leader == member => Ok(()),
            leader => {
                let mut client = self.client(leader).with_timeout(Duration::from_secs(2));
                Err(client.call("/v3/maintenance/transfer-leadership", &request))
            }
        });
    }

    /// Deactivates all alarms, and returns their number. The next check may raise them again.
    pub fn disarm_alarms(&self) -> usize {
        let leader = self.newest_leader();
        // An empty request lists the active alarms.
        let response = self.call(leader, "/v3/maintenance/alarm", &json!({}));
        let alarms = response["alarms"].as_array().map_or(&[][..], Vec::as_slice);
        for alarm in alarms {
            let request = json!({"action": "DEACTIVATE", "alarm": alarm["alarm"], "memberID": alarm["memberID"]});
            self.call(leader, "/v3/maintenance/alarm", &request);
        }
        alarms.len()
    }

    /// Waits until all members have reached `revision`, and checks that their data at that revision
    /// is equal.
    pub fn assert_same_data_at(&self, revision: i64) {
        let hash = |member: usize| {
            let has_reached =
                || self.status(member).is_some_and(|status| status.revision >= revision);
            until(&format!("{} reaches revision {revision}", self.names[member]), has_reached);
            let request = json!({"revision": revision.to_string()});
            let response =
                self.client(member).call("/v3/maintenance/hashkv", &request).expect("a hash");
            json!([response["hash"], response["compact_revision"]])
        };
        let hashes: Vec<Value> = self.all().into_iter().map(hash).collect();
        assert!(
            hashes.iter().all(|hash| *hash == hashes[0]),
            "members differ at {revision}: {hashes:?}"
        );
    }
}
