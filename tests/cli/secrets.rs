//! People paste errors into forums, so an error must not repeat a secret that was given in the
//! wrong place.

use std::fs;

use super::moves::solder;

const SECRET: &str = "00112233445566778899aabbccddeeff";

/// An invite URL, a discovery URL, a login URL and an access token.
fn credentials() -> [String; 4] {
    let pin = "5a".repeat(32);
    [
        format!("https://127.0.0.1:1/join/0123456789abcdef#{SECRET}.{pin}"),
        format!("http://127.0.0.1:1/{}#{SECRET}", "7".repeat(32)),
        format!("https://127.0.0.1:1/access/laptop#{SECRET}.{pin}"),
        format!("laptop.{SECRET}"),
    ]
}

/// Returns the standard output and the standard error of a command.
fn printed(arguments: &[&str]) -> String {
    let output = solder(&["127.0.0.1:1".to_owned()], arguments).output().expect("solder runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn check_config_hides_a_secret_under_a_wrong_key() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let file = scratch.path().join("solder.toml");
    // These give errors, a warning, and no complaint at all.
    for key in ["name", "listen-peer-urls", "voters", "host-whitelist", "initial-cluster-token"] {
        for credential in credentials() {
            fs::write(&file, format!("{key} = \"{credential}\"\n")).expect("a writable file");
            let text = printed(&["check-config", "--config-file", file.to_str().expect("UTF-8")]);
            assert!(text.contains(key) && !text.contains(SECRET), "{text}");
        }
    }
}

#[test]
fn errors_of_commands_hide_a_misplaced_secret() {
    for credential in credentials() {
        // The first two are errors of the argument parser.
        for command in [&[][..], &["invite", "--ttl"], &["lease", "revoke"]] {
            let text = printed(&[command, &[&credential]].concat());
            assert!(text.contains("(hidden)") && !text.contains(SECRET), "{text}");
        }
    }
}
