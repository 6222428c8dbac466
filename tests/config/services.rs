//! Services, and how they are found, in the settings.

use std::time::Duration;

use solder_server::config;
use tempfile::TempDir;

use super::{file, flags, machine, refusal, resolve, settings};

#[test]
fn a_service_has_a_table_in_the_file() {
    let directory = TempDir::new().expect("a temporary directory");
    let services = |text: &str| {
        let line = format!("--config-file {}", file(&directory, text));
        resolve(&line, &machine("")).map(|settings| settings.services.services)
    };
    let text = "name = door\n[service.Web]\nport = 8080\ntags = ['v2', 'blue']\ncheck = /health\nInterval = 30\n\n[services.backup]\n\
                check-command = /usr/local/bin/check-backup --quick\ntimeout = 1min";
    let found = services(text).expect("two services");
    let web = found["web"].instance();
    assert_eq!((web.port, web.tags.join("+")), (8080, "v2+blue".to_owned()));
    assert_eq!(found["web"].definition().checks[0].interval, Some(Duration::from_secs(30)));
    let program = found["backup"].program().expect("a check program");
    assert_eq!((program.argv.len(), program.time_limit), (2, Duration::from_secs(60)));
    let checked =
        config::check(&flags(&format!("--config-file {}", file(&directory, text))), &machine(""));
    assert_eq!(services(&checked.expect("valid")), Ok(found));

    let text = "[service.web]\n[service.shop]\nport = 80\nmeta = {path = '/shop', x = 1}\n";
    let found = services(text).expect("a service needs no setting");
    let instance = |name: &str| found[name].instance();
    assert_eq!(
        (instance("web").port, &*instance("shop").meta["path"], found.len()),
        (0, "/shop", 2)
    );
    let checked =
        config::check(&flags(&format!("--config-file {}", file(&directory, text))), &machine(""))
            .expect("valid");
    assert!(checked.contains("# default: 127.0.0.1:8600 on this board"), "{checked}");
    assert_eq!(services(&checked), Ok(found));

    for (text, expected) in [
        ("[service.web]\nport = 80\n[service.Web]\nport = 81", "another table already defines web"),
        ("[service.'a/b']", "line 1: service a/b: \"a/b\" is not a valid name"),
        (
            "[service.web]\nprot = 80",
            "line 2: service web: prot: unknown key: did you mean `port`?",
        ),
        (
            "[service.web]\nlisten = 80",
            "line 2: service web: listen: unknown key. Valid keys are port, udp",
        ),
        ("[service.web]\ntag = v2", "line 2: service web: tag: unknown key: did you mean `tags`?"),
        ("[service.web]\nport = 0", "line 2: service web: port: 0 is too small"),
        ("[service.'a/b']\nport = 1", "line 2: service a/b: \"a/b\" is not a valid name"),
        (
            "[service.web]\nport = 1\ncheck-command = check",
            "line 3: service web: check-command: \"check\" has no directory",
        ),
        (
            "[service.web]\ncheck-command = ~/bin/check -x",
            "check-command: \"~/bin/check\" is not an absolute path. Example: /usr/local/bin/check",
        ),
        ("[service.a]\nid = 'b'\n[service.b]", "another table already defines b"),
        ("check-networks = ['172.17.0.0/33']", "is not a valid network"),
        ("check-networks = 'docker0'", "is not a valid network"),
        ("[service]\nweb = 80", "line 2: web must be a table. Write [service.web]"),
    ] {
        let error = services(text).expect_err(text);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn instances_of_one_service_keep_their_commas_through_check_config() {
    let directory = TempDir::new().expect("a temporary directory");
    let arguments = |text: &str| format!("--config-file {}", file(&directory, text));
    let text = "
        check-networks = ['172.17.0.0/16', 'fd00::/8']
        [service.web]
        id = 'web-1'
        [service.web-2]
        name = 'web'
        tags = ['a,b', 'C']
        meta = {pairs = 'a,b=2'}";

    let parsed = settings(&arguments(text)).services;
    assert_eq!(parsed.check_networks.len(), 2);
    assert_eq!(parsed.services["web-1"].id.service, "web");

    let second = &parsed.services["web-2"];
    assert_eq!(second.id.service, "web");
    assert_eq!(second.definition().tags, ["a,b", "C"]);
    assert_eq!(second.definition().meta["pairs"], "a,b=2");

    let report = config::check(&flags(&arguments(text)), &machine("")).expect("valid");
    assert_eq!(settings(&arguments(&report)).services, parsed);
}

#[test]
fn where_names_are_answered() {
    let directory = TempDir::new().expect("a temporary directory");
    let dns = |line: &str| {
        let services = settings(line).services;
        let places: Vec<String> = services.dns.iter().map(ToString::to_string).collect();
        format!("{}{}", places.join(" "), if services.mdns_enabled { "" } else { " silent" })
    };
    let with_service = format!("--config-file {}", file(&directory, "[service.web]\nport = 80"));
    for (line, expected) in [
        ("", ""),
        ("--discovery mdns", "127.0.0.1:8600"),
        ("--board rpi-4b", "127.0.0.1:8600"),
        (&with_service, "127.0.0.1:8600"),
        ("--discovery mdns --dns off --no-mdns", " silent"),
        ("--dns 53", "127.0.0.1:53"),
        ("--dns localhost,10.0.0.7:53", "127.0.0.1:8600 10.0.0.7:53"),
    ] {
        assert_eq!(dns(line), expected, "{line}");
    }
    assert!(refusal("--dns here").contains("such as 127.0.0.1:8600, or off"));
}
