//! Where discovery tokens are served, how they are stored, and which clients may create them.
//!
//! In etcd's v2 discovery protocol, `/new` creates a *token*, under which the future members of a
//! cluster register to find each other. Every Solder server offers this, and `StandaloneService`
//! runs `solder discovery serve`, which offers nothing else.
//!
//! A token's index starts at 1, so its first registration has index 2. A request to `lan_address`
//! counts as remote, because it does not use loopback.

use solder_base::types::limits::DISCOVERY_BURST_MAX;
use test_support::http::{Connection, Request};
use test_support::{Cluster, Server, assert_contains, golden};

use super::protocol::{
    MemberId, StandaloneService, get, lan_address, new_token_of_size, register, registrations,
    send, start_on_all_addresses,
};

// The HTTP statuses of a registration.
const CREATED: u16 = 201;
const PRECONDITION_FAILED: u16 = 412;

/// Returns the path of a request that waits for the registration with this index.
fn wait_path(token: &str, index: usize) -> String {
    format!("{token}?recursive=true&wait=true&waitIndex={index}")
}

#[test]
fn all_members_of_a_cluster_share_a_token() {
    let cluster = Cluster::with_voters(3);
    let leader_index = cluster.leader();
    let leader = cluster.address(leader_index);
    let follower = cluster.address((leader_index + 1) % 3);
    let other_follower = cluster.address((leader_index + 2) % 3);
    let token = new_token_of_size(follower, 3);
    assert_eq!(register(leader, &token, MemberId(1)), CREATED);

    // A request that waits on one member sees a registration on another.
    let mut waiting = Connection::open(other_follower).unwrap();
    waiting.write_request(&Request::get(&wait_path(&token, 3))).unwrap();
    assert_eq!(register(follower, &token, MemberId(2)), CREATED);
    let event = waiting.receive();
    assert_contains(event.text(), &format!(r#""key":"{token}/2""#));
    assert_contains(event.text(), r#""createdIndex":3"#);

    // An ID can register only once, on whichever member.
    assert_eq!(register(other_follower, &token, MemberId(1)), PRECONDITION_FAILED);
    for address in cluster.addresses() {
        let registered = registrations(address, &token);
        assert_eq!(registered.ids, ["1", "2"]);
        assert_eq!(registered.index, 3);
    }
}

#[test]
fn registrations_survive_a_restart() {
    let mut server = Server::new().started();
    let address = server.address();
    let token = new_token_of_size(address, 3);
    assert_eq!(register(address, &token, MemberId(2)), CREATED);
    assert_eq!(register(address, &token, MemberId(1)), CREATED);
    let before = registrations(address, &token);

    server.kill();
    server.start();

    assert_eq!(registrations(address, &token), before);
    // A wait for an index from before the restart returns that registration immediately.
    let first_event = get(address, &wait_path(&token, 2));
    assert_contains(first_event.text(), &format!(r#""key":"{token}/2""#));
    assert_eq!(register(address, &token, MemberId(3)), CREATED);
    assert_eq!(registrations(address, &token).index, 4);
}

/// Two standalone services can run on one machine, because they need no peer port.
#[test]
fn a_standalone_service_serves_only_discovery() {
    let service = StandaloneService::start();
    let other_service = StandaloneService::start();

    let token = new_token_of_size(service.address, 3);

    assert_eq!(get(service.address, &token).status, 200);
    assert_eq!(get(other_service.address, &token).status, 404);
    assert_eq!(get(service.address, "/kv/a").status, 404);
    assert_eq!(get(service.address, "/metrics").status, 200);

    // The default data directory is `solder-discovery`, and `member.toml` is its identity file.
    assert!(service.working_dir.path().join("solder-discovery/member.toml").is_file());
    let startup_line = format!("serving discovery at http://{}", service.address);
    service.process.wait_for_stderr(|log| log.contains(&startup_line));
}

#[test]
#[ignore = "needs root"]
fn remote_clients_may_use_tokens_but_not_create_them() {
    let (_network, server) = start_on_all_addresses(&[]);
    let remote = lan_address(&server);

    let response = get(remote, "/new");
    assert_eq!(response.status, 403);
    golden::assert_message("response", response.text());
    assert_eq!(send(remote, &Request::post("/new?size=1", b"")).status, 403);

    let token = new_token_of_size(server.address(), 3);
    assert_eq!(register(remote, &token, MemberId(1)), CREATED);
    assert_eq!(get(remote, &token).status, 200);
}

#[test]
#[ignore = "needs root"]
fn a_public_service_limits_the_rate_of_remote_clients_only() {
    let (_network, server) = start_on_all_addresses(&["--discovery-public"]);
    let remote = lan_address(&server);

    // `--discovery-public` lets a remote client create tokens, but only this many in a burst.
    for _ in 0..DISCOVERY_BURST_MAX {
        new_token_of_size(remote, 3);
    }
    let response = get(remote, "/new");
    assert_eq!(response.status, 429);
    golden::assert_message("response", response.text());

    for _ in 0..=DISCOVERY_BURST_MAX {
        new_token_of_size(server.address(), 3);
    }
}
