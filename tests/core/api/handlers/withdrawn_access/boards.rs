//! Three boards with something to lose: a key with a lease, a lamp and a service on each board, a
//! user, a role and an access token. What a client must not change is named `victim`.

use std::cell::Cell;
use std::fs;

use serde_json::{Value, json};
use test_support::client::{b64, unb64};
use test_support::fault::Hold;
use test_support::http::{Connection, Response};
use test_support::{Cluster, wait};

use crate::api::handlers::client::created_token;

const NAMES: [&str; 3] = ["m0", "m1", "m2"];

pub(super) struct Boards {
    /// For each board, keeps it from applying what the cluster commits.
    pub(super) holds: Vec<Hold>,
    pub(super) cluster: Cluster,
    /// An access token that works whether or not authentication is enabled.
    admin_token: Option<String>,
    /// The board through which the test makes its own calls.
    admin_board: Cell<usize>,
}

impl Boards {
    pub(super) fn start(has_expiring_logins: bool) -> Boards {
        let mut cluster = Cluster::named(&NAMES);
        let key_file = cluster.dir(0).join("jwt.key");
        fs::write(&key_file, "shared").unwrap();
        let jwt =
            format!("--auth-token=jwt,sign-method=HS256,ttl=2s,priv-key={}", key_file.display());

        // Only a cluster that was formed by invitation has a CA for access tokens.
        let mut holds = Vec::new();
        for (board, name) in NAMES.iter().enumerate() {
            let mut flags = vec![
                format!("--name={name}"),
                format!("--initial-advertise-peer-urls={}", cluster.peer_url(board)),
                "--gpio=simulated".to_owned(),
                "--bcrypt-cost=4".to_owned(),
            ];
            flags.extend(has_expiring_logins.then(|| jwt.clone()));
            if board > 0 {
                flags.push(format!("--discovery={}", cluster.cli(0).ok("invite").trim()));
            }

            holds.push(Hold::new(cluster.server_mut(board), "apply"));
            cluster.spawn_with_flags(board, &Vec::from_iter(flags.iter().map(String::as_str)));
            cluster.wait_until_serving(board);
        }
        wait::until("all boards vote", || {
            cluster.all().into_iter().all(|board| !cluster.wait_for_status(board).is_learner)
        });

        let mut boards = Boards { holds, cluster, admin_token: None, admin_board: Cell::new(0) };
        boards.admin_token = Some(boards.create_token("admin", 0));
        boards.add_victims();
        boards
    }

    fn add_victims(&self) {
        self.create_token("victim", 0);
        self.call("/v3/auth/user/add", json!({"name": "root", "password": "root"}));
        self.call("/v3/auth/user/grant", json!({"user": "root", "role": "root"}));
        // This revokes the boards' invitations, which a round would otherwise do.
        self.call("/v3/auth/enable", json!({}));
        self.remove_guest();

        self.call("/v3/auth/role/add", json!({"name": "victim"}));
        self.call("/v3/auth/role/grant", json!({"name": "victim", "perm": {"key": b64(b"a")}}));
        self.call("/v3/auth/user/add", json!({"name": "victim", "password": "victim"}));
        self.call("/v3/auth/user/grant", json!({"user": "victim", "role": "victim"}));
        self.call("/v3/lease/grant", json!({"ID": 7, "TTL": 3600}));
        self.call("/v3/kv/put", json!({"key": b64(b"victim"), "lease": 7}));
        self.call("/v3/election/campaign", json!({"name": b64(b"vote"), "lease": 7}));

        for (board, name) in NAMES.iter().enumerate() {
            self.cluster.put(board, &format!("devices/{name}/GPIO17/set"), "off");
            wait::until("the lamp exists", || {
                self.cluster.value(board, &format!("devices/{name}/GPIO17")).is_some()
            });
            let added = self.send(board, None, "PUT", "/services/victim", "port=80");
            assert_eq!(added.status, 200, "{}", added.text());
        }
        wait::until("the services are published", || {
            let listed = self.send(0, None, "GET", "/v1/catalog/service/victim", "").json();
            listed.as_array().is_some_and(|instances| instances.len() == NAMES.len())
        });
    }

    /// Returns the leader or a follower. The test's own calls then go to another board.
    pub(super) fn choose_target(&self, is_follower: bool) -> usize {
        let leader = self.cluster.leader();
        let follower = self.cluster.all_but(leader)[0];
        self.admin_board.set(if is_follower { leader } else { follower });
        if is_follower { follower } else { leader }
    }

    /// Returns the names of this board and of another board.
    pub(super) fn names(&self, board: usize) -> [&'static str; 2] {
        [NAMES[board], NAMES[(board + 1) % NAMES.len()]]
    }

    /// Sends a request without waiting for its response.
    pub(super) fn request(
        &self,
        board: usize,
        credential: Option<&str>,
        method: &str,
        path: &str,
        body: &str,
    ) -> Connection {
        let header = credential.map(|credential| format!("Authorization: {credential}"));
        let mut connection = Connection::open(self.cluster.address(board)).unwrap();
        connection.request(method, path, header.as_deref().as_slice(), body.as_bytes());
        connection
    }

    pub(super) fn send(
        &self,
        board: usize,
        credential: Option<&str>,
        method: &str,
        path: &str,
        body: &str,
    ) -> Response {
        self.request(board, credential, method, path, body).receive()
    }

    fn try_call(&self, path: &str, body: Value) -> Response {
        let token = self.admin_token.as_deref();
        self.send(self.admin_board.get(), token, "POST", path, &body.to_string())
    }

    /// Makes a call with every right. It must succeed.
    #[track_caller]
    pub(super) fn call(&self, path: &str, body: Value) -> Value {
        self.try_call(path, body).ok_json()
    }

    /// Creates an unrestricted access token. A TTL of 0 never expires.
    pub(super) fn create_token(&self, name: &str, ttl_s: u32) -> String {
        let created = self.call("/v3/cluster/access", json!({"name": name, "TTL": ttl_s}));
        created_token(name, &created)
    }

    pub(super) fn log_in(&self, board: usize, name: &str, password: &str) -> String {
        let request = json!({"name": name, "password": password}).to_string();
        let response = self.send(board, None, "POST", "/v3/auth/authenticate", &request);
        response.ok_json()["token"].as_str().unwrap().to_owned()
    }

    /// Returns the token that the web UI sends with each change.
    pub(super) fn csrf_token(&self, board: usize) -> String {
        let mut events =
            self.request(board, self.admin_token.as_deref(), "GET", "/page/events", "");
        events.read_until(r#""token":""#);
        events.read_until("\"").trim_end_matches('"').to_owned()
    }

    /// Writes a new value to the key `secret`, and returns it.
    pub(super) fn write_secret(&self) -> String {
        let secret = format!("secret-{}", fastrand::u64(..));
        self.call("/v3/kv/put", json!({"key": b64(b"secret"), "value": b64(secret.as_bytes())}));
        secret
    }

    /// Undoes what a round has set up, and waits until all boards have applied that.
    pub(super) fn remove_guest(&self) {
        self.call("/v3/auth/disable", json!({}));
        // A round has only some of these.
        self.try_call("/v3/auth/user/delete", json!({"name": "guest"}));
        self.try_call("/v3/auth/role/delete", json!({"role": "all-keys"}));
        self.try_call("/v3/cluster/access/revoke", json!({"name": "guest"}));

        for board in self.cluster.all() {
            self.cluster.value(board, "secret");
        }
    }

    /// Describes what the routes can change.
    pub(super) fn state(&self) -> Vec<Value> {
        let all_keys = json!({"key": b64(b"\0"), "range_end": b64(b"\0"), "keys_only": true});
        let keys = self.call("/v3/kv/range", all_keys)["kvs"].take();
        let mut state = Vec::from_iter(keys.as_array().unwrap().iter().map(|kv| kv["key"].clone()));
        // The boards write the keys of their devices on their own.
        state.retain(|key| *key != b64(b"secret") && !unb64(key).unwrap().starts_with(b"devices/"));

        for (path, body, field) in [
            ("/v3/kv/range", json!({"key": b64(b"victim"), "revision": 2}), "count"),
            ("/v3/kv/range", json!({"key": b64(b"victim")}), "kvs"),
            ("/v3/election/leader", json!({"name": b64(b"vote")}), "kv"),
            ("/v3/lease/timetolive", json!({"ID": 8}), "grantedTTL"),
            ("/v3/cluster/member/list", json!({}), "members"),
            ("/v3/cluster/settings", json!({}), "maxLearners"),
            ("/v3/cluster/invite/list", json!({}), "invites"),
            ("/v3/cluster/access/list", json!({}), "accesses"),
            ("/v3/maintenance/alarm", json!({}), "alarms"),
            ("/v3/auth/user/list", json!({}), "users"),
            ("/v3/auth/user/get", json!({"name": "victim"}), "roles"),
            ("/v3/auth/role/list", json!({}), "roles"),
            ("/v3/auth/role/get", json!({"role": "victim"}), "perm"),
        ] {
            state.push(self.call(path, body)[field].take());
        }

        for (board, name) in NAMES.iter().enumerate() {
            let get = |path: &str| self.send(board, None, "GET", path, "").ok_json();
            state.push(get(&format!("/devices/{name}/GPIO17"))["state"].take());
            state.push(get("/v1/agent/services"));
            state.push(get("/drains"));
        }
        state
    }
}
