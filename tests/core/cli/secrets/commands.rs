//! Help texts, errors and reports of commands must not show a secret from the command line, the
//! environment or a config file. The secrets here are `PASSWORD` and `TOKEN_SECRET`.
//!
//! These tests need no server. Most commands fail, and only their output matters.

use std::fs;

use solder_client::client::Options;
use solder_client::rpc::{AccessNewResponse, AuthenticateRequest};
use tempfile::TempDir;
use test_support::cli::Args;
use test_support::server::free_address;
use test_support::{Cli, assert_contains};

use super::{PASSWORD, TOKEN_SECRET, assert_no_secret, tricky_urls_with_password};
use crate::cli::helpers::solder_as_etcdctl;

fn cli_without_server() -> Cli {
    Cli::new().endpoint(free_address())
}

fn login_url() -> String {
    let certificate_pin = "5a".repeat(32);
    format!("https://{}/access/laptop#{TOKEN_SECRET}.{certificate_pin}", free_address())
}

/// Returns an invite URL, a discovery URL, a login URL and an access token.
fn credentials() -> [String; 4] {
    let address = free_address();
    let certificate_pin = "5a".repeat(32);
    [
        format!("https://{address}/join/0123456789abcdef#{TOKEN_SECRET}.{certificate_pin}"),
        format!("http://{address}/{}#{TOKEN_SECRET}", "7".repeat(32)),
        login_url(),
        format!("laptop.{TOKEN_SECRET}"),
    ]
}

/// Runs a command, asserts that it prints no secret, and returns all that it has printed.
#[track_caller]
fn assert_prints_no_secret(cli: &Cli, args: impl Args) -> String {
    let output = cli.run(args);
    let text = output.stdout + &output.stderr;
    assert_no_secret(&text);
    text
}

/// Checks a config file with this content, asserts that no secret appears, and returns the report.
#[track_caller]
fn assert_check_config_prints_no_secret(config: &str) -> String {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("solder.toml"), config).unwrap();
    assert_prints_no_secret(&cli_without_server().current_dir(&dir), "check-config solder.toml")
}

/// Puts a password into every environment variable that can hold one.
fn with_secret_variables(mut cli: Cli) -> Cli {
    for name in ["ENDPOINTS", "USER", "PASSWORD", "KEY", "REMOTE_USER", "MQTT", "DISCOVERY"] {
        for prefix in ["SOLDER", "ETCDCTL"] {
            cli = cli.env(&format!("{prefix}_{name}"), format!("al:{PASSWORD}"));
        }
    }
    cli
}

#[test]
fn help_omits_the_values_of_variables() {
    let dir = TempDir::new().unwrap();
    let solder = with_secret_variables(Cli::new());
    let etcdctl = with_secret_variables(solder_as_etcdctl(dir.path()));

    for command in ["--help", "get -h", "member add --help", "help put"] {
        assert_prints_no_secret(&solder, command);
        assert_prints_no_secret(&etcdctl, command);
    }
    assert_prints_no_secret(&solder, "serve --help");
    assert_prints_no_secret(&solder, "mirror --help");
}

#[test]
fn man_pages_omit_the_values_of_variables() {
    let dir = TempDir::new().unwrap();

    // `solder man` writes the man pages into the given directory, here `pages`. The secret is in
    // the login URL that serves as the endpoint.
    Cli::new().endpoint(login_url()).current_dir(&dir).ok("man pages");

    for page in fs::read_dir(dir.path().join("pages")).unwrap() {
        assert_no_secret(&fs::read_to_string(page.unwrap().path()).unwrap());
    }
}

#[test]
#[ignore = "slow"]
fn errors_hide_the_password_in_a_url() {
    let cli = cli_without_server();

    for url in tricky_urls_with_password("http") {
        for command in [
            "",
            "get k --endpoints",
            "mirror",
            "login",
            "member add shed --peer-urls",
            "service add web --check",
        ] {
            assert_prints_no_secret(&cli, format!("{command} '{url}'"));
        }
        assert_prints_no_secret(&Cli::new().endpoint(url), "status");
    }
}

#[test]
fn errors_hide_secrets_in_queries_encoded_tokens_and_argument_files() {
    let dir = TempDir::new().unwrap();
    let cli = cli_without_server().current_dir(&dir);

    assert_prints_no_secret(&cli, format!("service add web --check '/?t=a {PASSWORD}'"));
    assert_prints_no_secret(&cli, format!("lease revoke laptop%3A{TOKEN_SECRET}"));

    // `mirror @FILE` reads its arguments from a file. This file wrongly holds a whole shell
    // command, so the variable with the password becomes an argument.
    let arguments = format!("SOLDER_REMOTE_USER=al:{PASSWORD} solder mirror {}", free_address());
    fs::write(dir.path().join("arguments"), arguments).unwrap();
    assert_prints_no_secret(&cli, "mirror @arguments");
}

#[test]
#[ignore = "slow"]
fn errors_hide_a_credential_in_the_wrong_argument() {
    let cli = cli_without_server();

    for credential in credentials() {
        // The argument parser reports the first two errors, and the command reports the third.
        for command in ["", "invite --ttl", "lease revoke"] {
            let error = assert_prints_no_secret(&cli, format!("{command} '{credential}'"));
            assert_contains(&error, "(hidden)");
        }
    }
}

#[test]
#[ignore = "slow"]
fn check_config_hides_the_secrets_of_invalid_files() {
    for url in tricky_urls_with_password("http") {
        for key in ["discovery", "listen-client-urls", "initial-cluster", "[service.web]\ncheck"] {
            assert_check_config_prints_no_secret(&format!("{key} = '{url}'"));
        }
    }

    for url in tricky_urls_with_password("mqtt") {
        assert_check_config_prints_no_secret(&format!("mqtt = '{url}'"));
        // A syntax error in TOML, and one in YAML.
        assert_check_config_prints_no_secret(&format!("mqtt = '{url}"));
        assert_check_config_prints_no_secret(&format!("name: hall\nmqtt: [{url}"));
    }

    assert_check_config_prints_no_secret(&format!("auth-token = '{PASSWORD}'"));
}

#[test]
fn check_config_hides_the_secrets_of_a_valid_file() {
    // If a discovery URL has no fragment, its path is the secret.
    let address = free_address();
    let config = format!(
        "discovery = 'http://{address}/{TOKEN_SECRET}'
         on-alert = '/bin/echo https://al:{PASSWORD}@127.0.0.1/?key={PASSWORD}'
         service.web = {{port = 80, check = '/health?{PASSWORD}'}}"
    );

    let report = assert_check_config_prints_no_secret(&config);

    assert_contains(&report, r#"check = "/health?(hidden)""#);
}

#[test]
#[ignore = "slow"]
fn check_config_hides_a_credential_under_the_wrong_key() {
    // With these keys, the credential causes an error, causes a warning, or is accepted.
    for key in ["name", "listen-peer-urls", "voters", "host-whitelist", "initial-cluster-token"] {
        for credential in credentials() {
            let report = assert_check_config_prints_no_secret(&format!("{key} = \"{credential}\""));
            assert_contains(&report, key);
        }
    }
}

#[test]
fn debug_output_of_the_client_library_hides_credentials() {
    let options = Options { authorization: Some(PASSWORD.into()), ..Options::new(Vec::new()) };
    let login = AuthenticateRequest { name: "al".into(), password: PASSWORD.into() };
    let token = AccessNewResponse { url: login_url(), ..Default::default() };

    assert_no_secret(&format!("{options:?} {login:?} {token:?}"));
}
