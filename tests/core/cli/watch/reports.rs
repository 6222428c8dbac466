//! While the command of a `solder watch` fails, `solder status` reports that under the board's name.

use std::fs;

use test_support::{Server, assert_contains, wait};

use super::{spawn_watch_with_script, wait_for_script_lines};
use crate::cli::inspect::{
    current_revision, status_condition_details, wait_for_end_of_condition,
    wait_for_status_condition,
};

/// Fails for a key unless a file of that name exists.
const SCRIPT: &str = r#"test -e "$SOLDER_WATCH_KEY" # password"#;

fn wait_for_failure_of(server: &Server, key: &str) {
    wait::until(&format!("the status reports {key}"), || {
        let details = status_condition_details(&server.cli(), "task-failed");
        details.is_some_and(|details| details.contains(key))
    });
}

#[test]
#[ignore = "slow"]
fn a_failure_is_reported_until_every_key_has_succeeded() {
    let server = Server::new().args("--name=north").started();
    let cli = server.cli().current_dir(server.dir());
    cli.ok("put k1 1");
    cli.ok("put k2 1");
    let _watch = spawn_watch_with_script(&cli, "--prefix k --now", SCRIPT);

    wait_for_failure_of(&server, "k1");
    let condition = wait_for_status_condition(&cli, "task-failed");
    assert_eq!(condition["subject"], "on north");
    assert_contains(condition["details"].as_str().unwrap(), "exit status 1");
    assert!(!condition.to_string().contains("password"), "{condition}");

    fs::write(server.path("k1"), "").unwrap();
    wait_for_failure_of(&server, "k2");
    fs::write(server.path("k2"), "").unwrap();
    cli.ok("put k2 2");
    wait_for_end_of_condition(&cli, "task-failed");
}

#[test]
fn a_watch_of_all_keys_does_not_report_the_failure_for_its_own_report() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("put a 1");
    let script = r#"echo ">${SOLDER_WATCH_KEY%%/*}"; false"#;
    let watch =
        cli.spawn(["watch", "--prefix", "", "--now", "--no-retry", "--", "sh", "-c", script]);
    wait_for_script_lines(&watch, &[">a", ">solder"]);

    // A second report would have come before this event.
    cli.ok("put z 1");
    wait_for_script_lines(&watch, &[">a", ">solder", ">z", ">solder"]);
    assert_eq!(current_revision(&cli), 5);
}
