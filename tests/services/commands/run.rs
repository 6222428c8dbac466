//! `solder service run NAME -- COMMAND`, which registers a service while a command runs. During
//! that time, `solder service resolve NAME` prints its `ADDRESS:PORT`.

use test_support::golden::assert_message;
use test_support::wait;

use super::start_hall_board;

#[test]
fn registers_the_service_until_the_command_exits() {
    let server = start_hall_board();
    let cli = server.cli();

    // The command runs until its standard input is closed.
    let command = "service run job --port 4711 -- sh -c 'read line; exit 3'";
    let mut run = cli.spawn_with_open_stdin(command);
    cli.wait_for("service resolve job", |endpoints| endpoints.ends_with(":4711\n"));

    run.close_stdin();
    assert_eq!(run.wait().code, Some(3));
    wait::until("the service is removed", || !cli.run("service resolve job").is_success());
}

#[test]
fn rejects_an_invalid_definition_before_the_command_starts() {
    let server = start_hall_board();

    // These have an invalid port, an invalid name, and a check interval, which `run` does not use.
    for definition in ["job --port 99999", "'my job' --port 80", "job --interval 1m"] {
        let output = server.cli().run(format!("service run {definition} -- echo started"));

        assert!(!output.is_success(), "{output:?}");
        assert_eq!(output.stdout, "");
        assert_message(definition, &output.stderr);
    }
}

#[test]
fn does_not_replace_or_remove_an_existing_service_of_the_same_name() {
    let server = start_hall_board();
    let cli = server.cli();
    cli.ok("service add web --port 4711 --check off");

    let mut run = cli.spawn_with_open_stdin("service run web --port 4712 -- cat");
    let stderr = run.wait_for_stderr(|stderr| stderr.contains('\n'));
    assert_message("warning", stderr.lines().next().unwrap());

    run.close_stdin();
    run.wait();
    assert!(cli.ok("service resolve web").ends_with(":4711\n"));
}

#[test]
fn leaves_standard_output_to_the_command_even_with_json() {
    let server = start_hall_board();

    assert_eq!(server.cli().ok("service run job -w json -- echo done"), "done\n");
}
