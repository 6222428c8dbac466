//! The manual's recipe for a cron job that runs on one board.

use test_support::Server;
use test_support::recipe::{code_blocks, section};

/// Returns what cron would run on a board whose clock shows `time`. The job prints "ran".
fn cron_command(time: &str) -> String {
    let text = section("docs/use/locks-and-queues.md", "Run a cron job on one board");
    let (_, command) = code_blocks(&text, "text")[0].split_once(" root ").unwrap();
    assert!(!command.replace(r"\%", "").contains('%'), "cron ends a command at a bare %");

    let command = command.replace(r"\%", "%").replace("/usr/local/bin/backup", "echo ran");
    command.replace("$(date", &format!("$(date -d '{time}'"))
}

#[test]
fn a_short_job_runs_once_in_each_period() {
    let server = Server::new().started();
    let start_board = |time: String| server.cli().shell().spawn([cron_command(&time)]);

    for day in ["2030-01-01", "2030-01-02"] {
        let punctual = ["03:00:00", "03:00:01"].map(|time| start_board(format!("{day} {time}")));
        assert_eq!(punctual.map(|board| board.wait().stdout).concat(), "ran\n");

        // This board's clock is slow, so its cron starts after the job has finished.
        assert_eq!(start_board(format!("{day} 03:00:00")).wait().stdout, "");
    }
}
