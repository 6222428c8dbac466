//! `run-device -`: serves one request on the command socket, inside `solder-command@.service`.
//!
//! ```text
//!   blinds on         from the server   uses root's copy of the running configuration
//!   test/blinds on    from root only    uses the config files as they are now
//! ```
//!
//! Standard input and standard output are the connection.

use std::io::{self, BufRead as _, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::retry_on_intr;
use rustix::net::sockopt::socket_peercred;
use rustix::net::{Shutdown, shutdown};
use rustix::process::{WaitOptions, wait};
use solder_cli::sections;
use solder_cli_base::systemd::config_copy::ConfigCopy;
use solder_cli_base::{CliError, CliResult};
use solder_config::ProgramSettings;
use solder_program_runner::{ProgramError, encode_response};

use super::RunDeviceArgs;
use super::job::Job;
use crate::commands::server_settings;

/// Marks a user's test. A device's name on its own board has no slash.
pub(super) const TEST_PREFIX: &str = "test/";

/// The longest request on standard input: a name and a level, or an alert.
const REQUEST_BYTES_MAX: u64 = 64 << 10;

/// systemd rejects requests while 64 instances of the unit run. Background processes may keep only
/// half of them running, so that an output can always be switched off.
const WAITING_INSTANCES_MAX: usize = 32;

const BACKGROUND_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Once the program has finished, the caller is expected to hang up.
static HAS_FINISHED: AtomicBool = AtomicBool::new(false);

pub(super) fn serve_request(args: &RunDeviceArgs) -> CliResult {
    let request = read_request()?;
    exit_with_caller();

    let (name, argument) = match request.split_once(' ') {
        Some((name, argument)) => (name, Some(argument)),
        None => (request.as_str(), None),
    };
    let job = match name.strip_prefix(TEST_PREFIX) {
        Some(name) => test_settings().and_then(|settings| Job::find(&settings, name, argument)),
        None => Job::find(&callers_settings(args)?, name, argument),
    };
    let job = match job {
        Ok(job) => job,
        Err(error) => {
            return respond(name, &Err(ProgramError::UnitFailed { message: error.to_string() }));
        }
    };

    let deadline = Instant::now() + job.program.time_limit;
    respond(name, &job.run())?;
    wait_for_background_processes(deadline);
    Ok(())
}

fn read_request() -> CliResult<String> {
    let mut line = String::new();
    let read = io::stdin().lock().take(REQUEST_BYTES_MAX).read_line(&mut line);
    read.map_err(|error| CliError::other(format!("cannot read standard input: {error}")))?;
    Ok(line.trim().to_owned())
}

/// Exits if the caller closes the socket too early, for example because the server has crashed.
/// That kills an output's program, whose process group `solder_program_runner::run` ties to this process.
fn exit_with_caller() {
    let file_type = fstat(io::stdin()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    if file_type != Ok(FileType::Socket) {
        return;
    }

    thread::spawn(|| {
        // Without requested events, only a hangup or an error ends the wait.
        let stdin = io::stdin();
        let mut fds = [PollFd::new(&stdin, PollFlags::empty())];
        if retry_on_intr(|| poll(&mut fds, None)).is_ok() && !HAS_FINISHED.load(Ordering::SeqCst) {
            std::process::exit(1);
        }
    });
}

/// The server's user may run only the programs that root has applied with a start or a reload.
fn test_settings() -> CliResult<ProgramSettings> {
    if !socket_peercred(io::stdin()).is_ok_and(|peer| peer.uid.is_root()) {
        return Err(CliError::other("only root can test a program. Use `sudo solder run-device`"));
    }
    Ok(server_settings::edited_sources()?.program_settings(sections())?)
}

/// The settings of the server that is connected to standard input.
fn callers_settings(args: &RunDeviceArgs) -> CliResult<ProgramSettings> {
    let flags = args.flags();
    let copy = ConfigCopy::current();
    if args.config_file.is_none() && copy.as_ref().is_some_and(is_called_by_service) {
        server_settings::of_service(&flags, copy.as_ref())
    } else {
        server_settings::from_flags(&flags, copy.as_ref())
    }
}

/// Returns true if standard input is the service's command socket. A second server has its own
/// socket.
fn is_called_by_service(copy: &ConfigCopy) -> bool {
    let socket =
        copy.sources.program_settings(sections()).ok().and_then(|settings| settings.command_socket);
    let socket = socket.and_then(|path| path.canonicalize().ok());
    socket.is_some() && socket == stdin_socket_path()
}

fn stdin_socket_path() -> Option<PathBuf> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    socket.local_addr().ok()?.as_pathname()?.canonicalize().ok()
}

fn respond(name: &str, result: &Result<String, ProgramError>) -> CliResult {
    HAS_FINISHED.store(true, Ordering::SeqCst);
    if let Err(error) = result {
        errln!("{name}: {error}");
    }

    writeln!(io::stdout(), "{}", encode_response(result).trim_end())
        .map_err(|error| CliError::other(format!("cannot send the response: {error}")))
}

/// systemd kills what the program has left in the background as soon as this process exits. That
/// could be an alert that is still being sent. So this process ends the
/// response, and stays while such a process has the program's output open.
fn wait_for_background_processes(deadline: Instant) {
    let has_ended_response = shutdown(io::stdout(), Shutdown::Write).is_ok();
    if !has_ended_response || count_instances().is_some_and(|count| count > WAITING_INSTANCES_MAX) {
        return;
    }

    // The children that remain are those that discard such output. Without any, `wait` fails.
    while Instant::now() < deadline {
        match wait(WaitOptions::NOHANG) {
            Ok(Some(_)) => {}
            Ok(None) => thread::sleep(BACKGROUND_POLL_INTERVAL),
            Err(_) => return,
        }
    }
}

/// Counts the running instances of the unit by their working directories.
fn count_instances() -> Option<usize> {
    let directories = env::var("RUNTIME_DIRECTORY").ok()?;
    let own = Path::new(directories.split(':').next()?);
    Some(fs::read_dir(own.parent()?).ok()?.count())
}
