//! Tests the harness in `tests/support`: what a failed test prints, and how messages are compared
//! with the texts that golden files record.
//!
//! A test that needs a failure runs itself again in a child process, where it takes the branch that
//! fails.

use std::{env, fs};

use tempfile::TempDir;
use test_support::cli::Output;
use test_support::server::free_address;
use test_support::{
    Process, Server, assert_contains, golden, program, random, repo_path, require, wait,
};

use super::files::{files_with_extension, read};

const IS_CHILD: &str = "SOLDER_TEST_IS_FAILING_CHILD";

fn is_child() -> bool {
    env::var_os(IS_CHILD).is_some()
}

/// Runs the current test in a child process, where it must fail. The test runner prints the output
/// of a failed test to its standard output.
fn run_failing_child() -> Output {
    let mut command = program::current_test();
    command.env(IS_CHILD, "1");
    // These variables would fix the child's seed, make it record wrong messages, or change where
    // its output goes.
    for name in ["SEED", "UPDATE_GOLDENFILES", "RUST_TEST_NOCAPTURE"] {
        command.env_remove(name);
    }

    let output = Process::spawn(command).wait();
    assert!(!output.is_success(), "{output:?}");
    assert_contains(&output.stdout, " 1 failed;");
    output
}

/// Returns the text between the first `start` and the following `end`.
#[track_caller]
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("{start:?} and {end:?} are not in:\n{text}")).0
}

const FIRST_LOG_LINE: &str = "first line of the log";

/// Starts a server and panics. Prints the server's first new log line and the seed between markers,
/// so that the parent can look for them in the rest of the output.
fn fail_with_a_running_server() -> ! {
    // Start with a long log, so that the printed end of it differs from the whole.
    let server = Server::new();
    let old_log = format!("{FIRST_LOG_LINE}\n{}", "filler\n".repeat(100));
    fs::write(server.path("server.log"), &old_log).unwrap();

    let server = server.started();
    wait::until("the server has logged a line", || server.log().len() > old_log.len());
    println!("<line>{}</line>", server.log()[old_log.len()..].lines().next().unwrap());
    panic!("failing with seed <{}>", random::seed());
}

#[test]
fn failed_test_prints_its_server_log_and_repeat_command() {
    if is_child() {
        fail_with_a_running_server();
    }

    let report = run_failing_child().stdout;
    let server_line = between(&report, "<line>", "</line>");

    // The report has the end of the log.
    let (_, printed_log) = report.split_once("Log of the server").unwrap();
    assert_contains(printed_log, server_line);
    assert!(!report.contains(FIRST_LOG_LINE), "{report}");

    // It names a file with the whole log.
    let log_path = between(&report, "all of it is in ", "):");
    let saved_log = read(log_path);
    fs::remove_file(log_path).unwrap();
    assert!(saved_log.starts_with(FIRST_LOG_LINE), "{saved_log}");
    assert_contains(&saved_log, server_line);

    // It has the command that repeats the test.
    let seed = between(&report, "failing with seed <", ">");
    let test = "project::harness::failed_test_prints_its_server_log_and_repeat_command";
    let switch = random::ignored_flag().map(|flag| format!(" {flag}")).unwrap_or_default();
    assert_contains(
        &report,
        &format!("SEED={seed} cargo test --test integration -- --exact {test}{switch}\n"),
    );
}

#[test]
fn missing_prerequisite_fails_the_test() {
    let result = random::catch_panic(|| {
        require::programs(&["sh", "no-such-program"]);
        Ok(())
    });

    assert_contains(&result.unwrap_err(), "needs the program no-such-program");
}

/// Returns a message with empty and indented lines, whose directory and port differ in each call.
fn sample_message(problem: &str) -> String {
    let dir = TempDir::new().unwrap();
    let dir = dir.path().display();
    let address = free_address();
    format!("Error: {problem}\n\n  file: {dir}/data\n\n      address: {address}\nLast line\n")
}

/// The two messages have different directories and ports, and must match the same recording.
#[test]
fn golden_message_ignores_temporary_directories_and_ports() {
    golden::assert_message("sample", &sample_message("the disk is full"));
    golden::assert_message("sample", &sample_message("the disk is full"));
}

/// The comparison fails in a child process, because with `UPDATE_GOLDENFILES=1` this process would
/// record the wrong text.
#[test]
fn golden_message_rejects_other_texts() {
    let recorded = sample_message("the disk is full");
    golden::assert_message("sample", &recorded);

    if is_child() {
        let other_indentation = recorded.replace("  file", "file");
        let no_blank_lines = recorded.replace("\n\n", "\n");
        assert!(is_rejected("sample", &other_indentation));
        assert!(is_rejected("sample", &no_blank_lines));
        assert!(is_rejected("label that is not recorded", &recorded));

        golden::assert_message("sample", &sample_message("the disk is missing"));
        return;
    }

    // The child got as far as its last comparison, and printed both texts.
    let report = run_failing_child().stdout;
    assert_contains(&report, "expected:\nError: the disk is full");
    assert_contains(&report, "actual:\nError: the disk is missing");
}

fn is_rejected(label: &str, message: &str) -> bool {
    std::panic::catch_unwind(|| golden::assert_message(label, message)).is_err()
}

/// `UPDATE_GOLDENFILES=1` does not delete the messages of a test that was renamed or removed.
#[test]
fn every_golden_message_belongs_to_an_existing_test() {
    let mut golden_files = files_with_extension("tests", "golden");
    // The golden files in `tests/data` hold encoded data, not messages.
    golden_files.retain(|path| !path.starts_with(repo_path("tests/data")));
    assert!(!golden_files.is_empty());

    let mut stale = Vec::new();
    for path in golden_files {
        // A helper may check a message for the tests in other files of its directory.
        let sources = files_with_extension(path.parent().unwrap(), "rs");
        let code: String = sources.iter().map(read).collect();

        // A file that the code names is for `golden::assert_file`, and has no headings.
        if code.contains(&format!("{}\"", path.file_name().unwrap().display())) {
            continue;
        }
        assert!(path.with_extension("rs").exists(), "{} has no Rust file", path.display());

        // A heading is `TEST: LABEL`. The lines of its message are indented.
        let messages = read(&path);
        for heading in messages.lines().filter(|line| !line.is_empty() && !line.starts_with(' ')) {
            let (test, _label) = heading.split_once(':').unwrap_or((heading, ""));
            if !code.contains(&format!("fn {test}()")) {
                stale.push(format!("{}: {heading}", path.display()));
            }
        }
    }
    assert!(stale.is_empty(), "delete these messages, whose tests do not exist: {stale:#?}");
}
