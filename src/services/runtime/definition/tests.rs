use serde_json::{Value, json};

use super::lists::{split_meta, split_tags};
use super::*;
use crate::Probe;

/// Parses a config table that is written as `KEY=VALUE;KEY=VALUE`.
fn parse(text: &str) -> Result<Service, DefinitionError> {
    let mut fields = Vec::new();
    for pair in text.split_terminator(';') {
        let (key, value) = pair.split_once('=').expect("KEY=VALUE");
        fields.push((key.to_owned(), Value::from(value)));
    }
    Service::configured("web", &fields)
}

#[test]
fn parses_a_complete_definition() {
    let text = "port=:8080;tags=V2, blue;weight=3;meta=path=/shop,x=1;interval=30;timeout=2s;\
                failures=3;address=10.0.0.7";

    let service = parse(text).expect("a valid definition");

    let expected = json!({
        "addresses": ["10.0.0.7"], "port": 8080, "healthy": true, "tags": ["V2", "blue"],
        "weight": 3, "meta": {"path": "/shop", "x": "1"},
    });
    assert_eq!(json!(service.instance()), expected);

    let check = &service.checks[0];
    assert_eq!(check.probe, Probe::parse("tcp", None, 8080, Duration::from_secs(2)).unwrap());
    assert_eq!(check.interval.as_secs(), 30);
    assert_eq!(check.failures, 3);
}

#[test]
fn strings_are_split_only_where_that_is_unambiguous() {
    for (text, expected) in [
        ("a=1,,b=2,", json!({"a": "1", "b": "2"})),
        ("base=dc=home,dc=lan", json!({"base": "dc=home,dc=lan"})),
        ("rooms=hall,bath,b=2", json!({"rooms": "hall,bath", "b": "2"})),
        ("a='x=1, y', owner=Ann's, b=\"\"", json!({"a": "x=1, y", "owner": "Ann's", "b": ""})),
    ] {
        assert_eq!(json!(split_meta(text).unwrap()), expected, "{text}");
    }

    assert_eq!(split_tags("'v2, blue', title=\"Shop\""), ["v2", "blue", "title=\"Shop\""]);
}

#[test]
fn services_without_a_tcp_port_have_no_default_check() {
    assert_eq!(parse("").expect("all keys are optional").checks, []);
    assert_eq!(parse("port=53;udp=yes").expect("a valid definition").checks, []);
}

#[test]
fn removing_the_last_check_does_not_select_the_default_check() {
    let definition = parse("port=80").unwrap().replace_check("service:web", None);

    assert_eq!(Service::requested(definition).unwrap().checks, []);
}

#[test]
fn rejects_invalid_checks() {
    for text in [
        "",
        "perhaps",
        "unit:",
        "unit:a b",
        "ftp://x",
        "http://a b/",
        "http://localhost/ü",
        "health/x",
        "tcp:",
        "tcp://localhost",
        "localhost",
        "[::1]",
        "99999",
        "localhost:99/a b",
    ] {
        let error = parse(&format!("port=8080;check={text}")).expect_err(text);
        assert_eq!(error.key(), Some("check"), "{text}: {error}");
    }

    assert!(parse("check=/health").is_err_and(|error| error.to_string().contains("no port")));
}

#[test]
fn errors_name_the_key_and_the_problem() {
    for (text, expected) in [
        ("prot=80", "prot: unknown key. Valid keys are port, udp"),
        ("port=0", "port: 0 is too small"),
        ("address=127.0.0.1", "address: other machines cannot reach"),
        ("address=10.0.0.300", "address: \"10.0.0.300\" is not a valid IP address"),
        ("port=80;Port=81", "port is given twice"),
        (&format!("tags={}", "x".repeat(4100)), "the instance is too large"),
        (&format!("meta=a={}", "x".repeat(513)), "meta: the value of \"a\" is too long"),
        ("meta=x", "meta: \"x\" is not a KEY=VALUE pair"),
        ("check-command=x", "check-command: \"x\" has no directory"),
        ("check-command=/bin/x;check=off", "`check` and `check-command` cannot"),
        ("interval=0", "interval: \"0\" is too short. The minimum is 1s"),
        ("interval=1ms", "interval: \"1ms\" is too short. The minimum is 1s"),
        ("timeout=0", "timeout: \"0\" is too short"),
        ("check=/usr/local/bin/check", "check: \"/usr/local/bin/check\" is an HTTP path, but"),
    ] {
        let error = parse(text).expect_err(text).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn untrusted_definitions_cannot_name_a_program() {
    let error = Definition::from_json("web", &json!({"check-command": "/bin/x"})).unwrap_err();

    assert!(error.to_string().contains("only be set in the board's config file"), "{error:?}");
}
