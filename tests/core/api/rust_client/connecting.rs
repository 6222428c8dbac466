//! Addresses, token files and CA files.

use std::fs;
use std::time::Duration;

use solder_client::client::ClientError;
use solder_client::{Client, ClientBuilder, Error};
use test_support::server::free_address;
use test_support::{Cluster, Server, assert_contains};

use super::{LONG_TTL, assert_changes, connect, finish, ok, value};

/// Creates the token `app` with these flags, and returns a builder that has its files.
fn with_token(server: &Server, flags: &str) -> ClientBuilder {
    let cli = server.cli().current_dir(server.dir());
    cli.ok(format!("access new app --token-file token --ca-file ca.crt {flags}"));
    Client::builder().token_file(server.path("token")).ca_file(server.path("ca.crt"))
}

#[test]
fn accepts_one_address_or_several() {
    let server = Server::new().started();
    let up = server.address().to_string();
    let down = free_address().to_string();

    for client in [
        ok(Client::connect(format!("http://{up}/"))),
        ok(Client::connect(format!("{down}, {up}"))),
        ok(Client::connect([&down, &up])),
        ok(Client::connect(vec![up.clone()])),
    ] {
        assert_eq!(value(&client, "a"), None);
    }
}

#[test]
fn names_what_is_wrong_before_it_sends_anything() {
    let server = Server::new().started();
    let address = server.address().to_string();
    let https = format!("https://{address}");
    let builder = with_token(&server, "");
    let ca = server.path("ca.crt");

    for (builder, address, cause) in [
        (Client::builder(), "", "no address"),
        (Client::builder(), "a:b", "is not an endpoint"),
        (Client::builder(), https.as_str(), "ca_file"),
        (builder.clone().token_file(&ca), address.as_str(), "NAME.SECRET"),
        (builder.clone().token_file(server.path("missing")), address.as_str(), "missing"),
        (builder.clone().token("a secret"), address.as_str(), "NAME.SECRET"),
        (builder.clone().password("a:b", "secret"), address.as_str(), "colon"),
        (builder.clone().timeout(Duration::ZERO), address.as_str(), "zero"),
        (Client::builder().password("app", "secret"), "192.0.2.1", "unencrypted"),
        (builder.ca_file(server.path("token")), address.as_str(), "no certificate"),
    ] {
        let Err(Error::Invalid(message)) = finish(builder.connect(address)) else {
            panic!("expected: {cause}");
        };
        assert_contains(&message, cause);
    }
}

#[test]
fn files_from_a_windows_editor_give_the_rights_of_the_token() {
    let server = Server::new().started();
    let builder = with_token(&server, "--prefix app/");
    for file in ["token", "ca.crt"] {
        let text = fs::read_to_string(server.path(file)).unwrap().replace('\n', "\r\n");
        fs::write(server.path(file), format!("\u{feff}{text}")).unwrap();
    }

    let client = ok(builder.connect(server.address().to_string()));

    ok(client.kv().put("app/a", "1"));
    assert_changes(&mut client.kv().follow_prefix("app/"), &["app/a=1", "synced"]);
    ok(ok(client.lock("app/lock", LONG_TTL)).unlock());
    for error in [
        finish(client.kv().put("other", "1")).unwrap_err(),
        finish(client.kv().follow("other").next()).unwrap_err(),
        finish(client.lock("other", LONG_TTL)).unwrap_err(),
    ] {
        let Error::Request(ClientError::Refused { code, .. }) = error else { panic!("{error}") };
        assert_eq!(code, ClientError::PERMISSION_DENIED);
    }
}

#[test]
fn takes_a_token_as_text_and_does_not_show_it() {
    let server = Server::new().started();
    let _ = with_token(&server, "--read-only");
    let token = fs::read_to_string(server.path("token")).unwrap();
    let builder = Client::builder().token(&token);
    assert!(!format!("{builder:?}").contains(token.trim()));

    let client = ok(builder.connect(server.address().to_string()));

    assert_eq!(value(&client, "a"), None);
    assert!(finish(client.kv().put("a", "1")).unwrap_err().is_denied());
}

#[test]
fn a_wrong_password_fails_at_once() {
    let server = Server::new().started();
    for command in ["user add root:secret", "user grant-role root root", "auth enable"] {
        server.cli().ok(command);
    }
    let log_in = |password| Client::builder().password("root", password);

    ok(ok(log_in("secret").connect(server.address().to_string())).kv().put("a", "1"));
    let error = finish(log_in("guess").connect(server.address().to_string())).unwrap_err();
    assert!(error.is_denied(), "{error}");
}

#[test]
#[ignore = "slow"]
fn a_revoked_token_ends_a_follow_and_a_lease() {
    let server = Server::new().started();
    let builder = with_token(&server, "");
    let address = server.address().to_string();
    let client = ok(builder.clone().connect(&address));
    let mut follow = client.kv().follow("a");
    ok(client.kv().put("a", "1"));
    assert_changes(&mut follow, &["a=1", "synced"]);
    ok(client.kv().put("a", "2"));
    assert_changes(&mut follow, &["a=2"]);
    let lease = ok(client.lease(Duration::from_secs(3)));

    server.cli().ok("access revoke app");

    let error = finish(follow.next()).unwrap_err();
    assert!(!error.is_transient(), "{error}");
    assert_eq!(finish(follow.next()), Err(error));
    assert!(!finish(lease.lost()).is_transient());
    assert!(!finish(builder.connect(&address)).unwrap_err().is_transient());
}

#[test]
#[ignore = "slow"]
fn survives_the_loss_of_the_leader_that_was_its_only_address() {
    let mut cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    let client = connect(cluster.address(leader));
    let lease = ok(client.lease(LONG_TTL));
    ok(client.kv().put_with_lease("a", "1", &lease));
    let mut follow = client.kv().follow("a");
    assert_changes(&mut follow, &["a=1", "synced"]);
    ok(client.kv().put("a", "2"));
    assert_changes(&mut follow, &["a=2"]);

    cluster.kill(leader);

    assert_eq!(value(&client, "a").unwrap(), "2");
    ok(client.kv().put_with_lease("a", "3", &lease));
    ok(lease.revoke());
    assert_changes(&mut follow, &["a=3", "a deleted"]);
}

/// A debug build copies a future several times on the stack, and tokio's threads have only 2 MiB.
#[test]
fn the_futures_of_calls_are_small() {
    let server = Server::new().started();
    let client = connect(server.address());
    let (kv, lamp, services) = (client.kv(), client.device("lamp"), client.services());

    let sizes = [
        size_of_val(&Client::connect("localhost")),
        size_of_val(&kv.get_prefix("a")),
        size_of_val(&kv.put("a", "1")),
        size_of_val(&kv.follow("a").next()),
        size_of_val(&client.lease(LONG_TTL)),
        size_of_val(&client.lock("a", LONG_TTL)),
        size_of_val(&lamp.on()),
        size_of_val(&lamp.state()),
        size_of_val(&services.register("web", 80)),
        size_of_val(&services.resolve("web")),
    ];
    assert!(sizes.iter().all(|bytes| *bytes < 8 << 10), "{sizes:?}");
}
