//! No request sees or changes anything that was written after its right had ended.
//!
//! The test crosses:
//!
//! - every route (`routes`),
//! - every transport (`transports`). TLS is left out, because it is below all of them,
//! - every way to lose a right ([`Loss`]),
//! - the leader, and a follower that has not applied the loss when the requests arrive,
//! - requests that began before the loss, requests that begin after it, and running streams.
//!
//! Each *round* gives a client every right, takes them away, writes a secret, and then completes
//! the client's requests. They must be refused, must not see the secret, and must change nothing.

mod boards;
mod routes;
mod transports;

use std::time::{Duration, Instant};

use serde_json::json;
use test_support::client::b64;
use test_support::{require, wait};

use self::boards::Boards;
use self::routes::{Freshness, Right, Route};
use self::transports::{Client, Outcome, Transport};
use super::grpc::client::run;

/// A board that lags for much longer is cut off from the cluster. What works without a quorum then
/// uses the users and tokens that the board knows. Only a stalled machine lags so long here.
const LAG_MAX: Duration = Duration::from_millis(1500);

/// A way to lose a right.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    AuthEnabled,
    TokenRevoked,
    TokenExpired,
    UserDeleted,
    PasswordChanged,
    LoginExpired,
    RootRoleRevoked,
    PermissionRevoked,
    RoleDeleted,
}

impl Loss {
    /// Sets up a client with as many rights as possible, and returns its credential.
    fn grant(self, boards: &Boards, target: usize) -> Option<String> {
        let role = match self {
            Loss::AuthEnabled => return None,
            Loss::TokenRevoked => return Some(boards.create_token("guest", 0)),
            Loss::TokenExpired => return Some(boards.create_token("guest", 2)),
            Loss::PermissionRevoked | Loss::RoleDeleted => "all-keys",
            _ => "root",
        };

        let all_keys = json!({"permType": "READWRITE", "key": b64(b"\0"), "range_end": b64(b"\0")});
        boards.call("/v3/auth/role/add", json!({"name": "all-keys"}));
        boards.call("/v3/auth/role/grant", json!({"name": "all-keys", "perm": all_keys}));
        boards.call("/v3/auth/user/add", json!({"name": "guest", "password": "old"}));
        boards.call("/v3/auth/user/grant", json!({"user": "guest", "role": role}));
        boards.call("/v3/auth/enable", json!({}));
        Some(boards.log_in(target, "guest", "old"))
    }

    /// Takes the rights away through another board, or waits until they have ended.
    fn take_away(self, boards: &Boards, target: usize, credential: Option<&str>) {
        let (path, body) = match self {
            Loss::AuthEnabled => ("/v3/auth/enable", json!({})),
            Loss::TokenRevoked => ("/v3/cluster/access/revoke", json!({"name": "guest"})),
            Loss::UserDeleted => ("/v3/auth/user/delete", json!({"name": "guest"})),
            Loss::PasswordChanged => {
                ("/v3/auth/user/changepw", json!({"name": "guest", "password": "new"}))
            }
            Loss::RootRoleRevoked => {
                ("/v3/auth/user/revoke", json!({"name": "guest", "role": "root"}))
            }
            Loss::PermissionRevoked => (
                "/v3/auth/role/revoke",
                json!({"role": "all-keys", "key": b64(b"\0"), "range_end": b64(b"\0")}),
            ),
            Loss::RoleDeleted => ("/v3/auth/role/delete", json!({"role": "all-keys"})),
            Loss::TokenExpired | Loss::LoginExpired => {
                let is_refused =
                    || boards.send(target, credential, "GET", "/self", "").status == 401;
                return wait::until("the credential expires", is_refused);
            }
        };
        boards.call(path, body);
    }

    /// Each board sees an expiry on its own clock, so it cannot lag behind one.
    fn is_expiry(self) -> bool {
        matches!(self, Loss::TokenExpired | Loss::LoginExpired)
    }

    fn takes(self, right: Right) -> bool {
        let keeps_login =
            matches!(self, Loss::RootRoleRevoked | Loss::PermissionRevoked | Loss::RoleDeleted);
        match right {
            Right::None => false,
            Right::Login => !keeps_login,
            Right::Permission => true,
        }
    }
}

/// When a request is sent, relative to the loss.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Timing {
    /// The request is complete before the loss, and its response is a stream.
    Running,
    /// The request begins before the loss, and is completed after it.
    Begun,
    After,
}

/// One round of the test.
struct Round<'a> {
    boards: &'a Boards,
    loss: Loss,
    transport: Transport,
    /// The board that gets the requests.
    target: usize,
    is_lagging: bool,
}

impl Round<'_> {
    async fn run(&self, routes: &[Route]) {
        let Round { boards, loss, transport, target, is_lagging } = *self;
        let state_before = boards.state();
        let credential = loss.grant(boards, target);
        let client = Client::connect(boards, target, transport, credential.clone()).await;

        let mut requests = Vec::new();
        for route in routes.iter().filter(|it| loss.takes(it.right) && transport.serves(it)) {
            let mut timings = vec![Timing::Begun, Timing::After];
            timings.extend(route.stays_open.then_some(Timing::Running));

            for timing in timings {
                let mut request = client.prepare(route);
                match timing {
                    Timing::Running => request.complete().await,
                    Timing::Begun => request.begin().await,
                    Timing::After => {}
                }
                requests.push((route, timing, request));
            }
        }
        client.wait_until_received().await;

        if is_lagging {
            boards.holds[target].begin();
        }
        let lag_began = Instant::now();
        loss.take_away(boards, target, credential.as_deref());
        let secret = boards.write_secret();

        for (_, _, request) in &mut requests {
            request.complete().await;
        }
        client.wait_until_received().await;
        boards.holds[target].release();
        let was_cut_off = is_lagging && lag_began.elapsed() > LAG_MAX;

        let mut failures = Vec::new();
        for (route, timing, request) in requests {
            let may_be_served = match route.freshness {
                _ if timing == Timing::Running => true,
                Freshness::Local => is_lagging,
                Freshness::CurrentUnlessCutOff => was_cut_off,
                Freshness::Current => false,
            };
            if let Err(problem) = judge(&request.outcome().await, &secret, may_be_served) {
                failures.push(format!("{route}, {timing:?}: {problem}"));
            }
        }

        let round = format!("{loss:?} over {transport:?}, lagging: {is_lagging}");
        assert!(failures.is_empty(), "{round}\n{}", failures.join("\n"));

        boards.remove_guest();
        if !was_cut_off {
            assert_eq!(boards.state(), state_before, "{round}");
        }
    }
}

/// `may_be_served`: the client may get what the board knew before the loss.
fn judge(outcome: &Outcome, secret: &str, may_be_served: bool) -> Result<(), String> {
    let problem = if outcome.text.contains(secret) || outcome.text.contains(&b64(secret.as_bytes()))
    {
        "it has seen the secret"
    } else if !outcome.has_ended {
        "it has not ended"
    } else if !outcome.is_refused && !may_be_served {
        "it was served"
    } else {
        return Ok(());
    };
    Err(format!("{problem}: {:.400}", outcome.text.escape_debug().to_string()))
}

fn check(loss: Loss) {
    require::solder();
    let boards = Boards::start(loss == Loss::LoginExpired);
    let routes = routes::all();

    for transport in Transport::ALL {
        for is_follower in [false, true] {
            let target = boards.choose_target(is_follower);
            let is_lagging = is_follower && !loss.is_expiry();
            run(Round { boards: &boards, loss, transport, target, is_lagging }.run(&routes));
        }
    }
}

macro_rules! tests {
    ($($name:ident: $loss:ident,)*) => {$(
        #[test]
        #[ignore = "slow"]
        fn $name() {
            check(Loss::$loss);
        }
    )*};
}

tests! {
    after_authentication_is_enabled: AuthEnabled,
    after_the_token_is_revoked: TokenRevoked,
    after_the_token_has_expired: TokenExpired,
    after_the_user_is_deleted: UserDeleted,
    after_the_password_is_changed: PasswordChanged,
    after_the_login_has_expired: LoginExpired,
    after_the_root_role_is_revoked: RootRoleRevoked,
    after_the_permission_is_revoked: PermissionRevoked,
    after_the_role_is_deleted: RoleDeleted,
}

/// A follower must not refuse a client for what it does not know yet.
#[test]
#[ignore = "slow"]
fn a_lagging_follower_accepts_new_rights() {
    require::solder();
    let has_expiring_logins = false;
    let boards = Boards::start(has_expiring_logins);

    for loss in [Loss::TokenRevoked, Loss::PermissionRevoked] {
        let is_follower = true;
        let follower = boards.choose_target(is_follower);
        let leader = boards.cluster.leader();

        boards.holds[follower].begin();
        let credential = loss.grant(&boards, leader);
        let secret = boards.write_secret();
        let mut connection =
            boards.request(follower, credential.as_deref(), "GET", "/kv/secret", "");
        boards.send(follower, None, "GET", "/debug/vars", "");
        boards.holds[follower].release();

        assert_eq!(connection.receive().text(), secret, "{loss:?}");
        boards.remove_guest();
    }
}
