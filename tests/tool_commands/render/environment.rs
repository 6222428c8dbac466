//! `solder render --env PREFIX FILE` writes keys as a systemd `EnvironmentFile`.
//! `tests/system/units.sh` checks the quoting with systemd itself.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use test_support::http::{Connection, Request};
use test_support::{Cluster, assert_contains, wait};

use super::RenderFixture;

#[test]
fn writes_a_private_file_with_valid_names_and_follows_the_keys() {
    let fixture = RenderFixture::new();
    fixture.put_key("app/db/host-name", "nas");
    fixture.put_key("app/2fa", "a\"\nB=$x");
    fixture.put_key("apple", "another prefix");

    let _render = fixture.cli().spawn("render --env app out --min-interval 0");

    let expected = "_2FA=\"a\\\"\nB=\\$x\"\nDB_HOST_NAME=\"nas\"\n";
    wait::until("the file is written", || fixture.read_file_or_empty("out") == expected);
    assert_eq!(fs::metadata(fixture.path("out")).unwrap().mode() & 0o777, 0o600);

    fixture.cli().ok("del app/2fa");
    wait::until("the variable is gone", || {
        fixture.read_file_or_empty("out") == "DB_HOST_NAME=\"nas\"\n"
    });
}

#[test]
fn keeps_the_old_file_if_the_keys_do_not_fit() {
    let fixture = RenderFixture::new();
    fixture.write_file("out", "old");
    fixture.put_key("same/db-host", "1");
    fixture.put_key("same/DB_HOST", "2");
    fixture.put_key("nul/a", "\0");

    for (prefix, expected) in [
        ("same/", r#""same/DB_HOST" and "same/db-host" both become the variable DB_HOST"#),
        ("nul/", r#"the key "nul/a" contains the character U+0000"#),
        ("typo/", "no key has this prefix"),
    ] {
        assert_contains(
            &fixture.cli().fails(["render", "--env", prefix, "out", "--once"]),
            expected,
        );
        assert_eq!(fixture.read_file_or_empty("out"), "old");
    }
}

#[test]
#[ignore = "slow"]
fn serializable_reads_need_no_quorum() {
    let mut cluster = Cluster::with_voters(2);
    let cli = cluster.server(0).cli();
    cli.ok("put app/port 80");
    cluster.kill(1);

    assert_eq!(cli.ok("render --env app/ - --consistency s"), "PORT=\"80\"\n");
    cli.fails("render --env app/ - --command-timeout 300ms");

    let mut connection = Connection::open(cluster.address(0)).unwrap();
    let mut get = |path| connection.call(&Request::get(path)).unwrap();
    assert_eq!(get("/kv/app/port?serializable").text(), "80");
    assert_contains(get("/kv/app/?prefix&serializable").text(), "app/port");
    assert_eq!(get("/kv/app/port?serializable&watch").status, 400);
}
