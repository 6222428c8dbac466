//! Conditions for services.
//!
//! A *condition* is a problem that a board reports in `solder status`, identified by a code.
//! `ConditionFixture::start(code, subject)` starts the members `m0` to `m2`, with `m1` as the
//! leader, and names the condition that the test is about. `expect_reported` waits until the status
//! and the metrics of `m0` show that condition, and `expect_cleared` waits until they do not.
//! `start` returns `None` to skip the test if the suite runs against a real etcd.
//!
//! A *service* is a named program, such as `web`, that `solder service add` registers on a board.
//! Each registration is an *instance*. The board publishes an instance as the key
//! `services/SERVICE/BOARD`, with a lease that expires if the board dies. It saves its
//! registrations in `services.toml`. etcd's NOSPACE alarm makes the cluster reject puts.

use std::fs;

use test_support::http::Request;
use test_support::{assert_contains, wait};

use super::ConditionFixture;
use crate::cluster::helpers::closed_address;
use crate::cluster::helpers::requests::{get, send};

/// How `solder service list` shows an instance of member 2 after its key has expired.
const OFFLINE_STATE: &str = "down, because m2 is offline";

/// Adds the service `web` to member 2, and returns its port.
fn add_service(fixture: &ConditionFixture) -> u16 {
    let port = closed_address().port();
    fixture.cluster.cli(2).retry(format!("service add web --port={port} --check=off"));
    port
}

#[test]
fn reports_services_that_cannot_be_published() {
    let Some(fixture) = ConditionFixture::start("services-not-running", "m2") else { return };

    // The board accepts the service, but the alarm keeps it from writing the service's key.
    fixture.raise_nospace_alarm(2);
    let form = format!("port={}&check=off", closed_address().port());
    send(fixture.cluster.address(2), &Request::post("/services/web", form.as_bytes())).ok();
    fixture.expect_reported();

    fixture.cluster.cli(0).retry("alarm disarm");
    fixture.expect_cleared();
}

#[test]
fn reports_a_damaged_services_file() {
    let Some(mut fixture) = ConditionFixture::start("services-missing", "m2") else { return };

    fs::write(fixture.cluster.data_dir(2).join("services.toml"), "[[[").unwrap();
    fixture.restart(2, &[]);
    fixture.expect_reported();

    // Adding a service saves a valid file again.
    add_service(&fixture);
    fixture.expect_cleared();
}

#[test]
fn reports_the_service_of_an_offline_board() {
    let Some(mut fixture) = ConditionFixture::start("service-down", "web on m2") else { return };
    let key = "services/web/m2";
    let port = add_service(&fixture);
    wait::until("the service is published", || fixture.cluster.value(0, key).is_some());

    fixture.cluster.kill(2);
    wait::until("the key has expired", || fixture.cluster.value(0, key).is_none());

    let cli = fixture.cluster.cli(0);
    let list = cli.run("service list").stdout;
    assert_contains(&list, &format!(":{port}"));
    assert_contains(&list, OFFLINE_STATE);
    assert_eq!(cli.run("service resolve web").code, Some(1));
    fixture.expect_reported();

    fixture.cluster.spawn(2);
    fixture.expect_cleared();
}

/// Without a quorum, the keys of dead instances cannot expire. So the board checks each instance.
#[test]
fn resolves_only_responding_instances_without_a_quorum() {
    let Some(mut fixture) = ConditionFixture::start("no-quorum", "cluster") else { return };
    let alive = fixture.cluster.address(0);
    let dead = fixture.cluster.address(2);
    // These keys have no lease. Their addresses are the client ports of members 0 and 2, so killing
    // member 2 also kills the instance `dead`.
    fixture.cluster.put(0, "services/web/alive", &alive.to_string());
    fixture.cluster.put(0, "services/web/dead", &dead.to_string());

    fixture.cluster.kill(1);
    fixture.cluster.kill(2);
    wait::until("the status suggests a recovery", || {
        fixture.wait_for_condition()["fix"].to_string().contains("sudo solder recover")
    });

    let cli = fixture.cluster.cli(0);
    assert_eq!(cli.ok("service resolve web"), format!("{alive}\n"));
    let instances = get(alive, "/services/web").json;
    assert_eq!(instances["alive"]["healthy"], true);
    assert_eq!(instances["dead"]["healthy"], false);

    // Unlike the status, errors suggest a recovery only after ten minutes.
    let error = cli.fails("--command-timeout=2s put key value");
    assert_contains(&error, "no leader");
    assert!(!error.contains("recover"), "{error}");
}
