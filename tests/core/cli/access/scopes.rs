//! Access tokens with several prefixes, and running `solder access` twice.

use serde_json::json;
use test_support::assert_contains;

use super::{create_guest_token_with_flags, send_as_guest, start_kitchen_board};

const APP_FLAGS: &str = "--prefix app/ --prefix locks/app/ --read-prefix services/db/";

#[test]
fn one_token_has_its_own_keys_finds_a_service_and_takes_a_lock() {
    let server = start_kitchen_board();
    server.cli().ok("service add db --port 5432 --check off");
    let url = create_guest_token_with_flags(&server, APP_FLAGS);
    let app = server.cli().endpoint(&url);

    app.ok("put app/mode fast");
    app.ok("lock locks/app true");
    assert_contains(&app.retry("service resolve db"), "5432");
    for route in ["/services", "/v1/health/service", "/v1/catalog/service", "/prometheus/services"]
    {
        let get = |name| send_as_guest(&server, &url, "GET", &format!("{route}/{name}"), "");
        assert_contains(get("db").text(), "5432");
        assert_eq!(get("web").status, 403, "{route}");
    }

    for command in [
        "get other",
        "get app/ locks/app0",
        "put services/db/hall x",
        "del services/db/ --prefix",
        "access list",
    ] {
        assert_eq!(app.error_code(command), "permission-denied", "{command}");
    }
    assert_eq!(send_as_guest(&server, &url, "DELETE", "/services/db", "").status, 403);
}

#[test]
#[cfg(feature = "page")]
fn the_key_browser_shows_every_prefix_and_nothing_between_them() {
    let server = start_kitchen_board();
    for key in ["a/1/key", "a/2/key", "a/3/key", "b/key", "c/key"] {
        server.cli().ok(["put", key, "x"]);
    }
    let url =
        create_guest_token_with_flags(&server, "--prefix a/1/ --prefix c/ --read-prefix a/3/");
    let get = |path: &str| send_as_guest(&server, &url, "GET", path, "").ok_json();
    let names = |path: &str| -> Vec<_> {
        get(path)["entries"].as_array().unwrap().iter().map(|it| it["text"].clone()).collect()
    };

    assert_eq!(names("/page/keys"), ["a/", "c/"]);
    // 612f is `a/` in hexadecimal.
    assert_eq!(names("/page/keys?below=612f"), ["1/", "3/"]);

    let mut found = Vec::new();
    let mut next = json!("");
    while let Some(from) = next.as_str() {
        let path = format!("/page/find?text=key&from={from}");
        found.extend(names(&path));
        next = get(&path)["next"].clone();
    }
    assert_eq!(found, ["a/1/key", "a/3/key", "c/key"]);

    server.cli().ok("del a/ --prefix");
    assert_eq!(names("/page/gone"), ["a/1/key", "a/3/key"]);
}

#[test]
fn repeating_a_command_changes_nothing_but_a_mistake_is_an_error() {
    let server = start_kitchen_board();
    let cli = server.cli();
    assert_eq!(cli.json("access new app --prefix a/ --prefix b/ --ttl 1h")["changed"], true);

    let reordered = "access new app --prefix b/ --prefix a/ --prefix a/x --ttl 60m";
    assert_eq!(cli.json(reordered), json!({"name": "app", "changed": false}));
    let repeated = cli.run(reordered);
    assert_eq!(repeated.stdout, "");
    assert_contains(&repeated.stderr, "cannot be shown again");

    assert_contains(&cli.fails("access new app --prefix a/ --ttl 1h"), "other rights");
    assert_contains(&cli.fails("access new app --prefix a/ --prefix b/"), "another --ttl");

    assert_eq!(cli.json("access revoke app")["changed"], true);
    assert_eq!(cli.json("access revoke app")["changed"], false);
    assert_eq!(cli.error_code("access revoke apq"), "not-found");
}

#[test]
fn rejects_flags_that_would_allow_more_than_they_suggest() {
    let server = start_kitchen_board();

    for (flags, reason) in [
        ("--read-prefix ''", "is empty"),
        ("--prefix app/ --read-prefix app/config/", "would not be read-only"),
        ("--switch-devices --prefix devices/kitchen/", "change rules"),
        ("--switch-devices --prefix d", "change rules"),
        ("--switch-devices --read-only", "--read-only"),
    ] {
        let output = server.cli().run(format!("access new app {flags}"));
        assert!(!output.is_success(), "{output:?}");
        assert_contains(&output.stderr, reason);
    }
    for request in [json!({"name": "app"}), json!({"name": "app", "write_prefixes": [""]})] {
        assert!(server.client().call("/v3/cluster/access/scoped", &request).is_err());
    }
}

#[test]
fn the_list_shows_the_scope() {
    let server = start_kitchen_board();
    server.cli().ok("access new plain --read-prefix a/");
    server.cli().ok(format!("access new app {APP_FLAGS}"));

    assert_eq!(
        server.cli().ok("access list"),
        "app, mixed, read and write: app/ locks/app/; read: services/db/, until revoked\n\
         plain, read, a/, until revoked\n"
    );
}

#[test]
#[cfg(feature = "gpio")]
fn a_token_for_one_device_excludes_devices_with_longer_names() {
    let server = start_kitchen_board();
    let cli = server.cli();
    for device in ["kitchen/GPIO2", "kitchen/GPIO22"] {
        cli.ok(["gpio", "set", device, "off"]);
        cli.wait_for(format!("get devices/{device}"), |lines| !lines.is_empty());
    }
    let url = create_guest_token_with_flags(&server, "--device Kitchen/gpio2");
    let guest = server.cli().endpoint(&url);

    guest.ok("gpio set kitchen/GPIO2 on");
    guest.ok("gpio why kitchen/GPIO2");
    guest.ok("get devices/kitchen/GPIO2");
    let list = guest.ok("gpio list");
    assert!(list.contains("GPIO2") && !list.contains("GPIO22"), "{list}");

    guest.fails("gpio set kitchen/GPIO22 on");
    for command in [
        "put devices/kitchen/GPIO22/set on",
        "put devices/kitchen/GPIO2 on",
        "get devices/kitchen/GPIO2 --prefix",
    ] {
        assert_eq!(guest.error_code(command), "permission-denied", "{command}");
    }
    assert_eq!(cli.error_code("access new typo --device kitchen/lamp"), "not-found");

    let notes = cli.run("access new wide --prefix devices/kitchen/GPIO2 --ttl 1h").stderr;
    assert_contains(&notes, "also covers kitchen/GPIO22,");
    assert_contains(&notes, "access token wide expires in 1");
}
