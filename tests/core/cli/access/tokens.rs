//! What the holder of an access token may do, and for how long.
//!
//! An access token is a URL with a secret, which a remote client uses as its endpoint. `--prefix`
//! restricts it to the keys with that prefix. Each simulated GPIO line of the board `kitchen` is a
//! device, whose keys begin with `devices/kitchen/NAME`.

use test_support::server::free_address;
use test_support::{Server, assert_contains, golden, wait};

use super::{
    create_guest_token, create_guest_token_with_flags, create_token_for_prefix, secret_of,
    start_kitchen_board,
};

/// Returns the seconds until the server's only token expires.
fn remaining_s(server: &Server) -> i64 {
    server.cli().json("access list")["accesses"][0]["TTL"].as_i64().unwrap()
}

/// An ordinary lease gets its full TTL back after a restart. A token must not.
#[test]
#[ignore = "slow"]
fn a_restart_does_not_extend_a_token() {
    let mut server = start_kitchen_board();
    create_guest_token_with_flags(&server, "--ttl 600s");
    wait::until("three seconds have passed", || remaining_s(&server) <= 597);

    server.kill();
    server.start();

    // Allow one second for rounding.
    assert!(remaining_s(&server) <= 598);
}

#[test]
fn a_token_for_a_board_controls_its_devices_and_nothing_else() {
    let server = start_kitchen_board();
    let guest = server.cli().endpoint(create_token_for_prefix(&server, "devices/kitchen/"));

    assert_contains(&guest.ok("gpio list"), "kitchen/GPIO17");
    guest.ok("gpio set kitchen/GPIO17 on");
    // Make a line an input, simulate a button press on it, and make the output follow it.
    guest.ok("gpio set kitchen/GPIO4 input");
    guest.ok("gpio press kitchen/GPIO4");
    guest.ok("gpio wire kitchen/GPIO4 kitchen/GPIO17");

    // Only the board may write a device's description.
    golden::assert_message("description", &guest.fails("put devices/kitchen/GPIO4/info {}"));

    let snapshot = server.path("snapshot");
    let save = guest.run(format!("snapshot save {}", snapshot.display()));
    assert!(!save.is_success() && !snapshot.exists(), "{save:?}");

    // The guest's wire outlives the token, so the revocation lists it.
    let revoke = server.cli().run("access revoke guest");
    assert!(revoke.is_success(), "{revoke:?}");
    golden::assert_message("revoked", &revoke.stdout);
    assert_contains(&revoke.stderr, "  kitchen/GPIO4 kitchen/GPIO17\n");
}

#[test]
#[ignore = "slow"]
fn a_token_for_one_device_can_schedule_only_that_device() {
    let server = start_kitchen_board();
    server.cli().ok("gpio set kitchen/GPIO17 off");
    server.cli().ok("gpio set kitchen/GPIO18 off");
    let guest = server.cli().endpoint(create_token_for_prefix(&server, "devices/kitchen/GPIO17"));

    guest.ok("gpio rule kitchen/GPIO17 evening --while 18:00-19:00");
    guest.fails("gpio rule kitchen/GPIO18 evening --while 18:00-19:00");

    let keys = server.cli().ok("get devices/ --prefix --keys-only");
    assert_contains(&keys, "GPIO17/rule/evening");
    assert!(!keys.contains("GPIO18/rule/evening"), "{keys}");
}

/// An error about a flag usually quotes the flag's value.
#[test]
#[ignore = "slow"]
fn errors_about_a_malformed_url_hide_the_secret() {
    let server = start_kitchen_board();
    let url = create_guest_token(&server);
    let start_of_secret = &secret_of(&url)[..8];

    let truncated = url[..url.len() - 1].to_owned();
    let wrong_path = url.replace("/access/", "/");
    let wrong_scheme = url.replace("https", "gopher");
    let with_second_endpoint = format!("{url},{}", free_address());

    for endpoints in [truncated, wrong_path, wrong_scheme, with_second_endpoint] {
        let output = server.cli().run(["--endpoints", &endpoints, "get", "a"]);
        assert!(!output.is_success(), "{output:?}");
        assert!(!output.stderr.contains(start_of_secret), "{output:?}");
    }
}

/// A token may fill 90% of the quota. The rest is reserved for other clients.
#[test]
#[ignore = "slow"]
fn a_token_cannot_fill_the_store() {
    const QUOTA_MIB: usize = 32;
    let quota = QUOTA_MIB << 20;
    let flags = format!("--name=kitchen --gpio=simulated --quota-backend-bytes={quota}");
    let server = Server::new().args(flags).started();
    // This prefix covers both `diary` and `devices/`.
    let guest = server.cli().endpoint(create_token_for_prefix(&server, "d"));
    let guest_with_1_mib = guest.clone().stdin(vec![b'x'; 1 << 20]);

    // Every put overwrites the same key, but the history keeps each version, so the store grows.
    let mut puts = (0..2 * QUOTA_MIB).map(|_| guest_with_1_mib.run("put diary"));
    let rejected = puts.find(|put| !put.is_success()).expect("a put is rejected");
    golden::assert_message("quota", &rejected.stderr);

    // The guest can still switch devices, but cannot store large values in their keys.
    guest.ok("gpio set kitchen/GPIO17 on");
    guest.ok("put devices/kitchen/GPIO17/set off");
    let stderr = guest_with_1_mib.fails("put devices/kitchen/GPIO17/set");
    golden::assert_message("large command", &stderr);

    // Other clients are not affected.
    assert_eq!(server.cli().ok("alarm list"), "");
    assert_eq!(server.cli().ok("put b 1"), "OK\n");
}
