//! Commands see the settings that systemd gives the service. `tests/system/units.sh` compares them
//! with a real systemd.

use std::fs;

use test_support::server::free_address;
use test_support::{Service, assert_contains};

#[test]
fn commands_use_the_variables_and_flags_of_the_unit() {
    let service = Service::stopped(free_address(), "");
    let first = b"# caf\xe9\nSOLDER_NAME=\"the \"\\\nhall\r\nexport SOLDER_VOTERS=many\nTOKEN=a\n";
    fs::write(service.path("first"), first).unwrap();
    service.write("second.env", "TOKEN=b\nSOLDER_LOG_LEVEL=loud\n");

    let dir = service.dir().display();
    service.fake_state(&format!(
        "Environment=SOLDER_NAME=shed\n\
         EnvironmentFiles={dir}/first (ignore_errors=no)\n\
         EnvironmentFiles={dir}/missing (ignore_errors=yes)\n\
         EnvironmentFiles={dir}/*.env (ignore_errors=yes)\n\
         UnsetEnvironment=SOLDER_LOG_LEVEL\n\
         ExecStart={{ argv[]=/usr/bin/solder serve --initial-cluster-token ${{TOKEN}} ; ignore_errors=no }}\n\
         ConfigurationDirectory={dir}\n"
    ));

    let settings = service.cli().env_remove("CONFIGURATION_DIRECTORY").ok("check-config");

    assert_contains(&settings, "name = \"the hall\"");
    assert_contains(&settings, "initial-cluster-token = \"b\"");
}
