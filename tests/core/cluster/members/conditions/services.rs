//! Conditions for services. A board saves its services in `services.toml`, and publishes each as
//! the key `services/SERVICE/BOARD`, with a lease that expires if the board dies.
//!
//! A *condition* is a problem that `solder status` reports. Each test starts the members `m0` to
//! `m2`, with `m1` as the leader. It causes a fault, waits until `m0` reports the expected
//! condition, and then repairs the fault.

use std::fs;

use test_support::http::Request;
use test_support::{assert_contains, wait};

use super::{ConditionFixture, Expected};
use crate::cluster::helpers::closed_address;
use crate::cluster::helpers::requests::{get, send};

/// How `solder service list` shows an instance of `m2` after its key has expired.
const OFFLINE_STATE: &str = "down, because m2 is offline";

/// Adds the service `web` to `m2`, and returns its port.
fn add_service(fixture: &ConditionFixture) -> u16 {
    let port = closed_address().port();
    fixture.cluster.cli("m2").retry(format!("service add web --port={port} --check=off"));
    port
}

#[test]
#[ignore = "slow"]
fn reports_services_that_cannot_be_published() {
    let expected = Expected { code: "services-not-running", subject: "m2" };
    let fixture = ConditionFixture::start(expected);

    // The board accepts the service, but the alarm keeps it from writing the service's key.
    fixture.raise_nospace_alarm("m2");
    let form = format!("port={}&check=off", closed_address().port());
    send(fixture.cluster.address("m2"), &Request::post("/services/web", form.as_bytes())).ok();
    fixture.wait_until_in_status_and_metrics();

    fixture.cluster.cli("m0").retry("alarm disarm");
    fixture.wait_until_cleared();
}

#[test]
#[ignore = "slow"]
fn reports_a_damaged_services_file() {
    let expected = Expected { code: "services-missing", subject: "m2" };
    let mut fixture = ConditionFixture::start(expected);

    fs::write(fixture.cluster.data_dir("m2").join("services.toml"), "[[[").unwrap();
    fixture.restart_with_flags("m2", &[]);
    fixture.wait_until_in_status_and_metrics();

    // Adding a service saves a valid file again.
    add_service(&fixture);
    fixture.wait_until_cleared();
}

#[test]
#[ignore = "slow"]
fn reports_the_service_of_an_offline_board() {
    let expected = Expected { code: "service-down", subject: "web on m2" };
    let mut fixture = ConditionFixture::start(expected);
    let key = "services/web/m2";
    let port = add_service(&fixture);
    wait::until("the service is published", || fixture.cluster.value("m0", key).is_some());
    assert_contains(&fixture.cluster.cli("m0").ok("service remove web"), "registered on m2");

    fixture.cluster.kill("m2");
    wait::until("the key has expired", || fixture.cluster.value("m0", key).is_none());

    let cli = fixture.cluster.cli("m0");
    let list = cli.run("service list").stdout;
    assert_contains(&list, &format!(":{port}"));
    assert_contains(&list, OFFLINE_STATE);
    assert_eq!(cli.run("service resolve web").code, Some(1));
    fixture.wait_until_in_status_and_metrics();

    fixture.cluster.spawn("m2");
    fixture.wait_until_cleared();
}

/// Without a quorum, the keys of dead instances cannot expire. So the board checks each instance.
#[test]
#[ignore = "slow"]
fn resolves_only_responding_instances_without_a_quorum() {
    let expected = Expected { code: "no-quorum", subject: "cluster" };
    let mut fixture = ConditionFixture::start(expected);
    let alive = fixture.cluster.address("m0");
    let dead = fixture.cluster.address("m2");
    // These keys have no lease. Their addresses are the client ports of `m0` and `m2`, so killing
    // `m2` also kills the instance `dead`.
    fixture.cluster.put("m0", "services/web/alive", &alive.to_string());
    fixture.cluster.put("m0", "services/web/dead", &dead.to_string());

    fixture.cluster.kill("m1");
    fixture.cluster.kill("m2");
    wait::until("the status suggests a recovery", || {
        fixture.wait_until_in_json_status()["fix"].to_string().contains("solder recover --data-dir")
    });

    let cli = fixture.cluster.cli("m0");
    let resolved = cli.run("service resolve web");
    assert!(resolved.is_success(), "{resolved:?}");
    assert_eq!(resolved.stdout, format!("{alive}\n"));
    assert_contains(&resolved.stderr, "may be out of date");
    assert!(resolved.stderr.len() < 100, "{resolved:?}");

    let instances = get(alive, "/services/web").json;
    assert_eq!(instances["alive"]["healthy"], true);
    assert_eq!(instances["dead"]["healthy"], false);

    // Unlike the status, errors suggest a recovery only after ten minutes.
    let error = cli.fails("--command-timeout=2s put key value");
    assert_contains(&error, "no leader");
    assert!(!error.contains("recover"), "{error}");
}
