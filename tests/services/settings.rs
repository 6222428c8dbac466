//! The `[service.NAME]` tables of the config file, and the settings for finding services by DNS.
//!
//! A *service* is a program on a board, such as a web server, that Solder registers in the cluster
//! and checks for health. Several *instances* with different IDs can share one service name. The
//! parser is more lenient than TOML: quotes are optional, and keys ignore letter case.

use std::time::Duration;

use solder_config::Origin;
use solder_services::settings::HasServices as _;
use test_support::{assert_contains, golden};

use crate::config::{ConfigFile, error_for_flags, fake_host, parse_flags, settings_for_flags};

/// Checks that the report of `check-config` is a config file that defines the same services.
#[track_caller]
fn assert_report_has_same_services(file: &ConfigFile) {
    let from_report = ConfigFile::new(file.report()).settings();
    assert_eq!(
        from_report.services().clone().services,
        file.settings().services().clone().services
    );
}

#[test]
fn parses_service_tables() {
    let file = ConfigFile::new(
        "name = door
        [service.Web]
        port = 8080
        tags = ['v2', 'blue']
        check = /health
        Interval = 30

        [services.backup]
        check-command = /usr/local/bin/check-backup --quick
        timeout = 1min",
    );

    let services = file.settings().services().clone().services;

    let web = &services["web"];
    assert_eq!(web.instance().port, 8080);
    assert_eq!(web.instance().tags, ["v2", "blue"]);
    assert_eq!(web.definition().checks[0].interval, Some(Duration::from_secs(30)));

    let check_program = services["backup"].program().unwrap();
    assert_eq!(check_program.argv.len(), 2);
    assert_eq!(check_program.time_limit, Duration::from_secs(60));

    assert_report_has_same_services(&file);
}

#[test]
fn a_service_table_may_be_empty_or_have_metadata() {
    let file = ConfigFile::new(
        "[service.web]
        [service.shop]
        port = 80
        meta = {path = '/shop', x = 1}",
    );

    let services = file.settings().services().clone().services;

    assert_eq!(services.len(), 2);
    // Port 0 stands for a service without a port.
    assert_eq!(services["web"].instance().port, 0);
    assert_eq!(services["shop"].instance().meta["path"], "/shop");
    assert_report_has_same_services(&file);
}

#[test]
fn the_report_shows_the_default_dns_address() {
    let report = ConfigFile::new("[service.web]").report();

    assert_contains(&report, "# default: 127.0.0.1:8600");
}

#[test]
fn rejects_invalid_service_tables() {
    for text in [
        "[service.web]\nport = 80\n[service.Web]\nport = 81",
        "[service.'a/b']",
        "[service.web]\nprot = 80",
        "[service.web]\nlisten = 80",
        "[service.web]\ntag = v2",
        "[service.web]\nport = 0",
        "[service.'a/b']\nport = 1",
        "[service.web]\nport = 1\ncheck-command = check",
        "[service.web]\ncheck-command = ~/bin/check -x",
        "[service.a]\nid = 'b'\n[service.b]",
        "check-networks = ['172.17.0.0/33']",
        "check-networks = 'docker0'",
        "[service]\nweb = 80",
    ] {
        golden::assert_message(text, &ConfigFile::new(text).error());
    }
}

#[test]
fn instances_of_one_service_keep_their_commas_through_check_config() {
    let file = ConfigFile::new(
        "check-networks = ['172.17.0.0/16', 'fd00::/8']
        [service.web]
        id = 'web-1'
        [service.web-2]
        name = 'web'
        tags = ['a,b', 'C']
        meta = {pairs = 'a,b=2'}",
    );

    let parsed = file.settings().services().clone();
    assert_eq!(parsed.check_networks.len(), 2);
    assert_eq!(parsed.services["web-1"].id.service, "web");

    let second = &parsed.services["web-2"];
    assert_eq!(second.id.service, "web");
    assert_eq!(second.definition().tags, ["a,b", "C"]);
    assert_eq!(second.definition().meta["pairs"], "a,b=2");

    assert_eq!(ConfigFile::new(file.report()).settings().services().clone(), parsed);
}

/// A *profile* is the set of defaults that `--board` selects. 8600 is the default port for DNS.
#[test]
fn dns_is_on_by_default_with_mdns_discovery_a_profile_or_a_service() {
    let file_with_service = ConfigFile::new("[service.web]\nport = 80");

    for (args, expected) in [
        ("", ""),
        ("--discovery mdns", "127.0.0.1:8600"),
        ("--board rpi-4b", "127.0.0.1:8600"),
        (&file_with_service.flag(), "127.0.0.1:8600"),
        ("--dns 53", "127.0.0.1:53"),
        ("--dns localhost,10.0.0.7:53", "127.0.0.1:8600 10.0.0.7:53"),
    ] {
        let services = settings_for_flags(args).services().clone();
        let addresses: Vec<String> = services.dns.iter().map(ToString::to_string).collect();
        assert_eq!(addresses.join(" "), expected, "{args}");
        assert!(services.mdns_enabled, "{args}");
    }
}

#[test]
fn dns_and_mdns_can_be_turned_off() {
    let services = settings_for_flags("--discovery mdns --dns off --no-mdns").services().clone();

    assert!(services.dns.is_empty());
    assert!(!services.mdns_enabled);
}

#[test]
fn rejects_an_invalid_dns_address() {
    golden::assert_message("--dns here", &error_for_flags("--dns here"));
}

#[test]
fn an_error_keeps_the_file_and_line() {
    let file = ConfigFile::new("[service.web]\nport = 80\nweight = 'heavy'");

    let error = solder_config::resolve(&parse_flags(&file.flag()), &fake_host()).unwrap_err();

    assert_eq!(error.origin(), Some(Origin::File { path: file.path().into(), line: 3 }), "{error}");
}
