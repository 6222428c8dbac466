//! Interactive commands under `solder lock`, typed into a shell with job control.

use std::fs;

use test_support::process::Process;
use test_support::{Server, program, wait};

/// Starts bash on its own terminal. There, `$LOCK ./script` runs `script` with a lock.
fn start_shell(server: &Server, script: &str) -> Process {
    program::write_script(&server.path("script"), &format!("#!/bin/bash\n{script}"));
    let lock = format!("{} lock door --ttl 1h --", program::emulated(program::solder()).join(" "));

    let cli = server.cli().current_dir(server.dir()).env("LOCK", lock).env("HISTFILE", "");
    cli.program("setsid").spawn_on_terminal("--ctty bash --norc --noediting -i")
}

#[track_caller]
fn type_and_expect(shell: &mut Process, input: &str, expected: &str) {
    let seen = shell.stdout().trim_end().len();
    shell.write(input);
    shell.wait_for_stdout(|screen| screen[seen..].contains(expected));
}

#[test]
fn the_command_reads_the_terminal_and_survives_ctrl_z() {
    let server = Server::new().started();
    let script = "echo $$ >pid; echo ready; read a; echo got $a; read b </dev/tty; echo got $b";
    let mut shell = start_shell(&server, script);

    for line in ["$LOCK ./script\n", "$LOCK ./script | cat\n", "bash -c '$LOCK ./script; exit'\n"] {
        type_and_expect(&mut shell, line, "ready");
        type_and_expect(&mut shell, "one\n", "got one");
        type_and_expect(&mut shell, "\x1a", "Stopped");

        // The shell waits only for its own children. Until the script stops, it can read input.
        let pid = fs::read_to_string(server.path("pid")).unwrap();
        let stat = format!("/proc/{}/stat", pid.trim());
        wait::until("the script stops", || fs::read_to_string(&stat).unwrap().contains(") T "));

        type_and_expect(&mut shell, "fg; echo status $?\n", "./script");
        type_and_expect(&mut shell, "two\n", "got two\nstatus 0");
    }
}

#[test]
fn ctrl_c_reaches_the_command_once() {
    let server = Server::new().started();
    let script = "
        trap 'count=$((count + 1))' INT
        sh -c 'echo ready; exec sleep 100'
        echo interrupted; read line; echo count $count";
    let mut shell = start_shell(&server, script);

    type_and_expect(&mut shell, "$LOCK ./script; echo status $?\n", "ready");
    type_and_expect(&mut shell, "\x03", "interrupted");
    type_and_expect(&mut shell, "\n", "count 1\nstatus 0");
}

#[test]
fn a_pager_can_read_the_terminal_while_the_command_runs() {
    let server = Server::new().started();
    let mut shell = start_shell(&server, "exec yes ready");

    let line = "$LOCK ./script | { head -1; read key </dev/tty; echo got $key; }; echo status $?\n";
    type_and_expect(&mut shell, line, "ready");
    type_and_expect(&mut shell, "q\n", "got q");

    // Without the server, `solder lock` would try to release the lock for an hour.
    shell.wait_for_stdout(|screen| screen.contains("status 0"));
}

#[test]
fn a_lost_lock_leaves_the_terminal_usable() {
    let server = Server::new().started();
    let mut shell = start_shell(&server, "stty -echo; PS1=ready exec bash --norc -i");

    type_and_expect(&mut shell, "$LOCK ./script; stty -a\n", "ready");
    server.cli().ok("del --prefix door/");

    shell.wait_for_stdout(|screen| screen.contains("iexten echo "));
}
