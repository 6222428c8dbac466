//! Runs a program as a child of this process.

use std::os::unix::process::CommandExt as _;
use std::process::Stdio;

use futures_lite::future::zip;
use futures_lite::{AsyncRead, AsyncReadExt as _, io};
use rustix::process::{Pid, Signal, kill_process_group};
use solder_base::signal::within;

use super::{Program, ProgramError};

/// The number of bytes of a program's output to keep. The rest is read and discarded.
const OUTPUT_BYTES_MAX: u64 = 4096;

/// Starts a shell that kills its process group if this process dies. Without it, a slow "on" could
/// outlive a crash, and finish after the "off" that follows the crash. Returns `None` on a system
/// without a shell.
fn start_group_killer() -> Option<smol::process::Child> {
    let mut shell = std::process::Command::new("/bin/sh");
    // The shell's stdin closes when this process exits. The shell ignores the signals that a
    // supervisor sends to all processes of a service.
    shell.args(["-c", "trap '' INT TERM HUP; read line; kill -KILL 0"]).process_group(0);
    let mut shell = smol::process::Command::from(shell);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
}

/// Runs a program without a shell, with `last_arg` as its final argument. Returns its output.
pub async fn run(program: &Program, last_arg: Option<&str>) -> Result<String, ProgramError> {
    run_with_env(program, last_arg, &[]).await
}

/// Like `run`, but also sets environment variables.
pub(super) async fn run_with_env(
    program: &Program,
    last_arg: Option<&str>,
    variables: &[(&str, String)],
) -> Result<String, ProgramError> {
    let (name, args) = program.argv.split_first().ok_or(ProgramError::Empty)?;
    let mut command = std::process::Command::new(name);
    command.args(args).args(last_arg).envs(variables.iter().cloned());

    // Use a separate process group, so that the program can be killed together with its
    // descendants. Only a program that switches an output has `last_arg` (the level), so only that
    // needs a group killer. The killer then leads the group. Otherwise the ID 0 makes the program
    // lead a new group.
    let killer = last_arg.and_then(|_| start_group_killer());
    let leader = killer.as_ref().map(smol::process::Child::id);
    command.process_group(leader.and_then(|id| i32::try_from(id).ok()).unwrap_or(0));

    let mut child = smol::process::Command::from(command)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|source| ProgramError::Start { program: name.clone(), source })?;
    let group = i32::try_from(leader.unwrap_or(child.id())).ok().and_then(Pid::from_raw);
    let output = child.stdout.take().expect("stdout is piped");
    let errors = child.stderr.take().expect("stderr is piped");

    let ended = within(program.time_limit, async {
        let printed = zip(read_output(output), read_output(errors)).await;
        (child.status().await, printed)
    });
    let Some((status, (output, errors))) = ended.await else {
        if let Some(group) = group
            && let Err(error) = kill_process_group(group, Signal::KILL)
        {
            log::warn!("{name} may still be running: {error}");
        }
        return Err(ProgramError::TimedOut {
            program: name.clone(),
            time_limit: program.time_limit,
        });
    };

    // The program has exited normally, so let any background processes that it started keep
    // running.
    if let Some(mut killer) = killer {
        drop(killer.kill());
    }

    let status = status.map_err(|source| ProgramError::Wait { program: name.clone(), source })?;
    if !status.success() {
        let errors = errors.unwrap_or_default();
        let last_line = errors.lines().map(str::trim).rfind(|line| !line.is_empty());
        let stderr = last_line.map(str::to_owned);
        return Err(ProgramError::Failed { program: name.clone(), status, stderr });
    }

    let output =
        output.map_err(|source| ProgramError::ReadOutput { program: name.clone(), source })?;
    Ok(output.trim().to_owned())
}

/// Reads `source` to its end, and returns the first `OUTPUT_BYTES_MAX` bytes as text.
pub(super) async fn read_output(mut source: impl AsyncRead + Unpin) -> io::Result<String> {
    let mut bytes = Vec::new();
    (&mut source).take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await?;
    io::copy(source, io::sink()).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn ran_within(
        time_limit: Duration,
        args: &[&str],
        level: Option<&str>,
    ) -> Result<String, ProgramError> {
        let args = args.iter().map(|word| (*word).to_owned()).collect();
        smol::block_on(run(&Program { argv: args, time_limit }, level))
    }

    fn ran(args: &[&str], level: Option<&str>) -> Result<String, ProgramError> {
        ran_within(Duration::from_secs(60), args, level)
    }

    #[test]
    fn programs() {
        let output = ran(&["/bin/echo", "a  b", "$HOME;"], Some("40%")).unwrap();
        assert_eq!(output, "a  b $HOME; 40%");

        let failed = ran(&["/bin/sh", "-c", "echo no blinds >&2; exit 3"], Some("on")).unwrap_err();
        assert_eq!(failed.to_string(), "/bin/sh failed with exit status: 3: no blinds");

        // Under an emulator it starts, and ends with status 127.
        let missing = ran(&["/bin/none"], Some("on")).unwrap_err();
        assert!(missing.to_string().contains("/bin/none"), "{missing}");

        let long = ran(&["/bin/sh", "-c", "head -c 100000 /dev/zero | tr '\\0' x"], Some("on"));
        assert!(long.is_ok_and(|text| text.len() == 4096));
    }

    #[test]
    fn a_program_that_hangs_is_killed_with_what_it_started() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let script = format!("sleep 1000 & echo $! > {}; wait", file.path().display());
        let mut limit = Duration::from_millis(200);
        // A busy machine may need longer to start it.
        let child = loop {
            let ended = ran_within(limit, &["/bin/sh", "-c", &script], None);
            assert!(matches!(ended, Err(ProgramError::TimedOut { .. })), "{ended:?}");
            let child = std::fs::read_to_string(file.path()).expect("it is there");
            if child.ends_with('\n') {
                break child;
            }
            limit *= 2;
        };
        let status = format!("/proc/{}/stat", child.trim());
        // The killed process may remain a zombie, because its parent is dead and cannot reap it.
        let is_gone =
            || std::fs::read_to_string(&status).map_or(true, |stat| stat.contains(") Z "));
        let ends = std::time::Instant::now() + Duration::from_secs(30);
        while !is_gone() && std::time::Instant::now() < ends {
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(is_gone());
    }
}
