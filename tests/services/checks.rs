//! A board health-checks each of its services, and publishes the results as keys under `services/`.
//! A check whose result is unchanged must not make the board compute those keys again.

use std::net::TcpListener;

use test_support::{Server, require, wait};

/// Logged at debug level for each rebuild of the service keys.
const REBUILD_LOG: &str = "rebuilding the keys";

/// Accepts the pending connections of TCP health checks, and returns their number.
fn accept_checks(listener: &TcpListener) -> usize {
    listener.incoming().map_while(Result::ok).count()
}

#[test]
#[ignore = "slow"]
fn health_checks_with_unchanged_results_rebuild_no_keys() {
    const SERVICES: usize = 50;
    require::solder();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();

    let settings =
        format!("port = {port}\ncheck = 'tcp:127.0.0.1:{port}'\ninterval = 1\nfailures = 10");
    let mut config = String::new();
    for number in 0..SERVICES {
        config += &format!("[service.s{number}]\n{settings}\n");
    }
    let server =
        Server::new().args("--no-mdns --dns=off --log-level=debug").config(&config).started();

    wait::until("all services are published", || {
        accept_checks(&listener);
        server.client().get_prefix(b"services/").is_ok_and(|found| found.kvs.len() == SERVICES)
    });
    // Publishing has caused rebuilds. Later checks all succeed again, so they must cause no more.
    let rebuilds = server.log().matches(REBUILD_LOG).count();
    assert!(rebuilds > 0, "the log reports no rebuilds");

    let mut checks = 0;
    wait::until("every service is checked three more times", || {
        checks += accept_checks(&listener);
        checks >= 3 * SERVICES
    });
    assert_eq!(server.log().matches(REBUILD_LOG).count(), rebuilds);
}
