//! Runs a program as a child of this process, with a time limit and a limit on its output.
//!
//! Each program runs in a separate process group, so that it can be killed together with its
//! descendants.

use std::os::unix::process::CommandExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use futures_lite::future::{or, pending, zip};
use futures_lite::io;
use rustix::process::{Pid, Signal, kill_process_group, setpgid};
use smol::process::{Child, Command};
use solder_base::logging::hide_secrets;
use solder_base::signal::within;

use super::output::{NEW_GROUP, Output};
use super::{Program, ProgramError};

/// How long to wait for output after the program has exited. A script's output may still be on its
/// way through a filter such as `tee`.
const LATE_OUTPUT_TIME_LIMIT: Duration = Duration::from_millis(200);

/// The message of a failed health check is published with its service, so it must be short.
const CHECK_MESSAGE_CHARS_MAX: usize = 200;

/// Runs a program without a shell, with `last_arg` as its final argument. Returns its output.
pub async fn run(program: &Program, last_arg: Option<&str>) -> Result<String, ProgramError> {
    run_with_env(program, last_arg, &[]).await
}

/// Runs a health check. As with Nagios plugins, its standard output explains a failure. If that is
/// blank, its standard error does.
pub async fn run_check(program: &Program) -> Result<String, ProgramError> {
    let (name, exit) = execute(program, None, &[]).await?;
    let stdout = exit.stdout.as_deref().ok().and_then(check_message);

    let mut result = exit.into_output(name);
    if let Err(ProgramError::Failed { message, .. }) = &mut result {
        *message = stdout.or_else(|| check_message(message.as_deref()?));
    }
    result
}

/// Returns the start of the output as one line, or `None` if the output is blank.
fn check_message(output: &str) -> Option<String> {
    let line = hide_secrets(output).replace(char::is_control, " ");
    let message: String = line.trim().chars().take(CHECK_MESSAGE_CHARS_MAX).collect();
    (!message.is_empty()).then_some(message)
}

/// Like `run`, but also sets environment variables.
pub(super) async fn run_with_env(
    program: &Program,
    last_arg: Option<&str>,
    variables: &[(&str, String)],
) -> Result<String, ProgramError> {
    let (name, exit) = execute(program, last_arg, variables).await?;
    exit.into_output(name)
}

/// Runs a program until it exits. Returns its name and its result.
async fn execute<'a>(
    program: &'a Program,
    last_arg: Option<&str>,
    variables: &[(&str, String)],
) -> Result<(&'a str, ProgramExit), ProgramError> {
    let (name, args) = program.argv.split_first().ok_or(ProgramError::Empty)?;
    let mut command = std::process::Command::new(name);
    command.args(args).args(last_arg).envs(variables.iter().cloned());

    // Only a program that switches an output has `last_arg` (the level), so only that needs a group
    // killer. The killer then leads the group. Otherwise the program does.
    let killer = if last_arg.is_some() { start_group_killer() } else { None };
    let killer_id = killer.as_ref().map(Child::id);
    command.process_group(killer_id.and_then(|id| i32::try_from(id).ok()).unwrap_or(NEW_GROUP));

    let mut child = Command::from(command)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|source| ProgramError::Start { program: name.clone(), source })?;
    let group_id = killer_id.unwrap_or(child.id());

    let exit = match last_arg {
        Some(_) => within(program.time_limit, wait_for_exit_and_pipes(&mut child)).await,
        None => wait_for_exit(&mut child, group_id, program.time_limit).await,
    };
    let Some(exit) = exit else {
        kill_group(group_id, name);
        return Err(ProgramError::TimedOut {
            program: name.clone(),
            time_limit: program.time_limit,
        });
    };

    // The program has exited normally, so let any background processes that it started keep
    // running.
    if let Some(mut killer) = killer {
        let _ = killer.kill();
    }

    Ok((name, exit))
}

/// Starts a shell that kills its process group if this process dies. Without it, a slow "on" could
/// outlive a crash, and finish after the "off" that follows the crash. Returns `None` on a system
/// without a shell.
fn start_group_killer() -> Option<Child> {
    // The shell's stdin closes when this process exits. The shell ignores the signals that a
    // supervisor sends to all processes of a service.
    let mut shell = std::process::Command::new("/bin/sh");
    shell.args(["-c", "trap '' INT TERM HUP; read line; kill -KILL 0"]).process_group(NEW_GROUP);

    let mut shell = Command::from(shell);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    let shell = shell.spawn().ok()?;

    // Under an emulator, `spawn` can return before the shell has created the group that the program
    // must join. This call fails only if the shell is already past that point.
    let pid = i32::try_from(shell.id()).ok().and_then(Pid::from_raw)?;
    let _ = setpgid(Some(pid), Some(pid));
    Some(shell)
}

/// Kills the program `name` and its descendants.
fn kill_group(group_id: u32, name: &str) {
    let Some(group) = i32::try_from(group_id).ok().and_then(Pid::from_raw) else { return };
    if let Err(error) = kill_process_group(group, Signal::KILL) {
        log::warn!("{name} may still be running: {error}");
    }
}

/// How a program has exited, and what it has printed.
struct ProgramExit {
    status: io::Result<ExitStatus>,
    stdout: io::Result<String>,
    stderr: io::Result<String>,
}

impl ProgramExit {
    /// Returns the standard output of the program `name` if the program has succeeded.
    fn into_output(self, name: &str) -> Result<String, ProgramError> {
        let status = self
            .status
            .map_err(|source| ProgramError::Wait { program: name.to_owned(), source })?;
        if !status.success() {
            let stderr = self.stderr.unwrap_or_default();
            let last_line = stderr.lines().map(str::trim).rfind(|line| !line.is_empty());
            let message = last_line.map(hide_secrets);
            return Err(ProgramError::Failed { program: name.to_owned(), status, message });
        }

        match self.stdout {
            Ok(stdout) => Ok(stdout.trim().to_owned()),
            Err(source) => Err(ProgramError::ReadOutput { program: name.to_owned(), source }),
        }
    }
}

/// Waits for an output's program, and for background processes that have its pipes open. Otherwise
/// the next "off" could overtake an "on" that is still running in the background.
async fn wait_for_exit_and_pipes(child: &mut Child) -> ProgramExit {
    let mut stdout = Output::new(child.stdout.take().expect("stdout is piped"));
    let mut stderr = Output::new(child.stderr.take().expect("stderr is piped"));

    zip(stdout.read_to_end(), stderr.read_to_end()).await;
    let status = child.status().await;
    ProgramExit { status, stdout: stdout.into_text(), stderr: stderr.into_text() }
}

/// Waits for the program, but not for processes that it leaves in the background. Returns `None`
/// if the program exceeds the time limit.
async fn wait_for_exit(
    child: &mut Child,
    group_id: u32,
    time_limit: Duration,
) -> Option<ProgramExit> {
    let mut stdout = Output::new(child.stdout.take().expect("stdout is piped"));
    let mut stderr = Output::new(child.stderr.take().expect("stderr is piped"));

    // Read both pipes concurrently, because the program blocks if either is full.
    let keep_reading = async {
        zip(stdout.read_to_end(), stderr.read_to_end()).await;
        pending().await
    };
    let status = within(time_limit, or(child.status(), keep_reading)).await?;

    // The pipes end immediately, unless a background process has inherited them.
    within(LATE_OUTPUT_TIME_LIMIT, zip(stdout.read_to_end(), stderr.read_to_end())).await;
    stdout.discard_rest(group_id, time_limit);
    stderr.discard_rest(group_id, time_limit);

    Some(ProgramExit { status, stdout: stdout.into_text(), stderr: stderr.into_text() })
}

#[cfg(test)]
mod tests {
    use std::time::Instant;
    use std::{fs, thread};

    use super::*;

    fn run_within(
        time_limit: Duration,
        args: &[&str],
        level: Option<&str>,
    ) -> Result<String, ProgramError> {
        let argv = args.iter().map(|word| (*word).to_owned()).collect();
        smol::block_on(run(&Program { argv, time_limit }, level))
    }

    fn run_with_level(args: &[&str], level: &str) -> Result<String, ProgramError> {
        run_within(Duration::from_secs(60), args, Some(level))
    }

    fn has_exited(pid: &str) -> bool {
        match fs::read_to_string(format!("/proc/{pid}/stat")) {
            // A killed process may remain a zombie, because its parent is dead and cannot reap it.
            Ok(stat) => stat.contains(") Z "),
            Err(_) => true,
        }
    }

    #[test]
    fn passes_arguments_and_level_without_a_shell() {
        let output = run_with_level(&["/bin/echo", "a  b", "$HOME;"], "40%").unwrap();
        assert_eq!(output, "a  b $HOME; 40%");
    }

    #[test]
    fn reports_exit_status_and_stderr() {
        let error =
            run_with_level(&["/bin/sh", "-c", "echo no blinds >&2; exit 3"], "on").unwrap_err();
        assert_eq!(error.to_string(), "/bin/sh failed with exit status: 3: no blinds");
    }

    #[test]
    fn names_a_missing_program() {
        // Under an emulator it starts, and ends with status 127.
        let error = run_with_level(&["/bin/none"], "on").unwrap_err();
        assert!(error.to_string().contains("/bin/none"), "{error}");
    }

    #[test]
    fn truncates_long_output() {
        let script = "head -c 100000 /dev/zero | tr '\\0' x";
        let output = run_with_level(&["/bin/sh", "-c", script], "on").unwrap();
        assert_eq!(output.len(), 4096);
    }

    #[test]
    fn a_background_process_does_not_delay_the_result_and_can_still_print() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let hold = dir.path().join("hold");
        let done = dir.path().join("done");
        fs::write(&hold, "").unwrap();
        let script = format!(
            "(while [ -e {} ]; do sleep 0.05; done; seq 50000 && seq 50000 >&2 && touch {}) &
            echo 21",
            hold.display(),
            done.display()
        );

        let output = run_within(Duration::from_secs(60), &["/bin/sh", "-c", &script], None);
        assert_eq!(output.unwrap(), "21");

        fs::remove_file(&hold).unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        while !done.exists() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        assert!(done.exists());
    }

    #[test]
    #[ignore = "slow"]
    fn waits_for_an_output_that_is_switched_in_the_background() {
        let output = run_with_level(&["/bin/sh", "-c", "(sleep 1; echo $0) &"], "on").unwrap();
        assert_eq!(output, "on");
    }

    #[test]
    #[ignore = "slow"]
    fn kills_a_hanging_background_process() {
        let args = ["/bin/sh", "-c", "sleep 100 & echo $!"];
        let pid = run_within(Duration::from_secs(5), &args, None).unwrap();

        let deadline = Instant::now() + Duration::from_secs(60);
        while !has_exited(&pid) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(50));
        }
        assert!(has_exited(&pid));
    }

    #[test]
    fn kills_a_hanging_program_and_its_children() {
        let pid_file = tempfile::NamedTempFile::new().expect("a temporary file");
        let script = format!("sleep 1000 & echo $! > {}; wait", pid_file.path().display());

        // A busy machine may need longer to start the child.
        let mut time_limit = Duration::from_millis(200);
        let child_pid = loop {
            let result = run_within(time_limit, &["/bin/sh", "-c", &script], None);
            assert!(matches!(result, Err(ProgramError::TimedOut { .. })), "{result:?}");

            let text = fs::read_to_string(pid_file.path()).expect("the file exists");
            if text.ends_with('\n') {
                break text.trim().to_owned();
            }
            time_limit *= 2;
        };

        let deadline = Instant::now() + Duration::from_secs(30);
        while !has_exited(&child_pid) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        assert!(has_exited(&child_pid));
    }
}
