//! What `solder access revoke` does with the rules that a token could change, and its advice.

use test_support::{Server, assert_contains};

const RULES: [&str; 3] =
    ["devices/shed/door/rule/night", "devices/shed/door/schedule", "devices/shed/door/wire/a/b"];
const LISTED_RULES: [&str; 3] = ["rule night shed/door", "schedule shed/door", "a/b shed/door"];

/// Neither of these keys may be removed.
const OTHER_KEYS: [&str; 2] = ["devices/shed/door/limit", "devices/shed/lamp/schedule"];

fn server_with_rules() -> Server {
    let server = Server::new().started();
    for key in RULES.iter().chain(&OTHER_KEYS) {
        server.cli().ok(["put", key, "x"]);
    }
    server.cli().ok("access new guest --prefix devices/shed/door/");
    server
}

fn keys(server: &Server) -> Vec<String> {
    let keys = server.cli().ok("get devices/shed/ --prefix --keys-only");
    keys.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn lists_and_removes_the_rules_without_a_terminal() {
    let server = server_with_rules();

    let output = server.cli().run("access revoke guest --wires");

    assert!(output.is_success(), "{output:?}");
    for rule in LISTED_RULES {
        assert_contains(&output.stderr, rule);
    }
    assert_contains(&output.stdout, "a/b no longer switches shed/door");
    assert_eq!(keys(&server), OTHER_KEYS);
}

#[test]
fn asks_on_a_terminal_after_the_revocation() {
    for (reply, keys_left) in [("n\n", RULES.len() + OTHER_KEYS.len()), ("y\n", OTHER_KEYS.len())] {
        let server = server_with_rules();
        let cli = server.cli().wrapper("setsid --ctty");

        let mut process = cli.spawn_on_terminal("access revoke guest --wires");
        let screen = process.wait_for_stdout(|screen| screen.contains("[y/N]"));
        assert!(LISTED_RULES.iter().all(|rule| screen.contains(rule)), "{screen}");
        assert_eq!(server.cli().ok("access list"), "");
        process.write(reply);

        assert!(process.wait().is_success());
        assert_eq!(keys(&server).len(), keys_left, "{reply}");
    }
}

#[test]
fn removes_nothing_if_the_outputs_of_the_token_are_not_known() {
    let server = server_with_rules();
    server.cli().ok("access new laptop");

    assert_contains(&server.cli().fails("access revoke laptop --wires"), "was not revoked");
    assert_contains(&server.cli().fails("access revoke expired --wires"), "gpio automations");

    assert_contains(&server.cli().ok("access list"), "laptop");
    assert_eq!(keys(&server).len(), RULES.len() + OTHER_KEYS.len());
}

#[test]
fn prints_a_command_that_creates_the_same_token() {
    let server = Server::new().started();
    for flags in [
        "",
        "--read-only --ttl 90m",
        "--switch-devices --ttl 2d",
        r#"--prefix "it's mine/" --prefix=-x --read-prefix '$HOME'"#,
    ] {
        let original = format!("access new guest {flags}");
        server.cli().ok(original.as_str());

        let advice = server.cli().run("access revoke guest").stderr;
        let (_, command) = advice.rsplit_once("  solder ").unwrap_or_else(|| panic!("{advice}"));
        server.cli().ok(command.trim());

        // This fails if the token has other rights or another lifetime.
        assert_contains(&server.cli().run(original.as_str()).stderr, "exists with these rights");
        server.cli().ok("access revoke guest");
    }
}
