//! Without arguments, `solder check-config` checks the config file of the systemd service.
//!
//! A `Service` is a temporary directory with a fake `systemctl`. `fake_state` sets the properties
//! that `systemctl show` prints.

use test_support::server::free_address;
use test_support::{Cli, Service, assert_contains};

/// Creates a stopped service with this config file. The returned `Cli` can find the service's
/// directories only by querying systemd.
fn service_with_config(config: &str) -> (Service, Cli) {
    let service = Service::stopped(free_address(), "");
    service.write("solder.toml", config);

    let dir = service.dir().display();
    service.fake_state(&format!("ConfigurationDirectory={dir}\nStateDirectory={dir}/data\n"));

    let cli = service.cli().env_remove("CONFIGURATION_DIRECTORY").env_remove("STATE_DIRECTORY");
    (service, cli)
}

#[test]
fn reports_the_location_of_an_error() {
    let (service, cli) =
        service_with_config("name = \"kitchen\"\n[devices.lamp]\nlien = \"GPIO17\"\n");

    let stderr = cli.fails("check-config");

    let file = service.path("solder.toml");
    assert_contains(&stderr, &format!("{}: line 3: device lamp: ", file.display()));
}

#[test]
fn prints_the_settings_of_the_service() {
    let (service, cli) = service_with_config("name = \"kitchen\"\n");

    let settings = cli.ok("check-config");

    assert_contains(&settings, "name = \"kitchen\"");
    assert_contains(&settings, &format!("data-dir = {:?}", service.path("data")));
}

/// Flags describe a server that the user starts by hand.
#[test]
fn ignores_the_service_when_given_flags() {
    let (_service, cli) = service_with_config("name = \"kitchen\"\n");

    let settings = cli.ok("check-config --log-level=debug");

    assert!(!settings.contains("kitchen"), "{settings}");
}
