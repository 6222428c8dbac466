//! Mistakes and variations in the first command that starts a board.

use test_support::server::free_address;
use test_support::{Cli, Server, Service, assert_contains, program};

#[test]
fn serve_creates_no_second_store_beside_the_service() {
    let service = Service::stopped(free_address(), "");
    let cli = service
        .cli()
        .current_dir(service.dir())
        .env_remove("STATE_DIRECTORY")
        .env_remove("CONFIGURATION_DIRECTORY")
        // These stop a server that has passed the check.
        .env("SOLDER_CERT_FILE", "missing.pem")
        .env("SOLDER_KEY_FILE", "missing.pem");

    service.fake_state(&format!("ExecStart={{ path={} ; }}", program::solder().display()));
    assert_contains(&cli.fails("serve"), "sudo systemctl start solder");
    assert!(!service.path("default.solder").exists());
    assert_contains(&cli.fails("serve --config-file solder.toml"), "missing.pem");
}

#[test]
fn an_empty_invite_file_is_reported_as_empty() {
    let service = Service::stopped(free_address(), "");
    service.write("invite", "\u{feff}\r\n");

    let stderr = Cli::new().current_dir(service.dir()).fails("check-config --discovery invite");

    assert_contains(&stderr, "invite is empty");
    assert_contains(&service.cli().stdin("\n").fails("join"), "the input is empty");
    assert_contains(&service.cli().stdin("").fails("login"), "the input is empty");
}

#[test]
fn the_first_board_may_advertise_https() {
    let peer = free_address();
    let flags =
        format!("--listen-peer-urls http://{peer} --initial-advertise-peer-urls https://{peer}");
    let server = Server::new().args(flags.as_str()).started();

    assert_contains(&server.cli().ok("invite"), &format!("https://{peer}"));
}
