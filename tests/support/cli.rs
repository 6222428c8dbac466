//! Runs `solder` commands.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fmt};

use serde_json::Value;

use crate::process::Process;
use crate::{program, wait};

/// A command that takes longer than this has hung, and fails the test.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);

/// Command-line arguments: a list, or one string that is split as a shell would split it.
pub trait Args {
    fn into_words(self) -> Vec<String>;
}

impl Args for &str {
    fn into_words(self) -> Vec<String> {
        shlex::split(self).unwrap_or_else(|| panic!("unbalanced quotes: {self}"))
    }
}

impl Args for &String {
    fn into_words(self) -> Vec<String> {
        self.as_str().into_words()
    }
}

impl Args for String {
    fn into_words(self) -> Vec<String> {
        self.as_str().into_words()
    }
}

impl<S: AsRef<str>> Args for &[S] {
    fn into_words(self) -> Vec<String> {
        self.iter().map(|word| word.as_ref().to_owned()).collect()
    }
}

impl<S: AsRef<str>, const N: usize> Args for [S; N] {
    fn into_words(self) -> Vec<String> {
        self.as_slice().into_words()
    }
}

impl<S: AsRef<str>, const N: usize> Args for &[S; N] {
    fn into_words(self) -> Vec<String> {
        self.as_slice().into_words()
    }
}

impl<S: AsRef<str>> Args for Vec<S> {
    fn into_words(self) -> Vec<String> {
        self.as_slice().into_words()
    }
}

impl<S: AsRef<str>> Args for &Vec<S> {
    fn into_words(self) -> Vec<String> {
        self.as_slice().into_words()
    }
}

/// Runs commands with a fixed environment. It inherits only `PATH`, so the settings of the user
/// running the tests have no effect.
///
/// [`Server::cli`](crate::Server::cli) returns one whose endpoint is that server.
#[derive(Clone, Debug)]
pub struct Cli {
    /// The words that start the program, including an emulator if it needs one.
    program: Vec<String>,
    wrapper: Vec<String>,
    env: BTreeMap<String, OsString>,
    current_dir: Option<PathBuf>,
    stdin: Option<Vec<u8>>,
    timeout: Duration,
}

impl Default for Cli {
    fn default() -> Cli {
        Cli::new()
    }
}

/// Setting up.
impl Cli {
    /// Runs `solder`.
    pub fn new() -> Cli {
        let path = env::var_os("PATH").unwrap_or_default();
        Cli {
            program: program::emulated(program::solder()),
            wrapper: Vec::new(),
            env: BTreeMap::from([("PATH".to_owned(), path)]),
            current_dir: None,
            stdin: None,
            timeout: COMMAND_TIMEOUT,
        }
    }

    /// Runs another program of this machine instead of `solder`, such as `curl`.
    pub fn program(mut self, program: impl AsRef<Path>) -> Cli {
        self.program = vec![program.as_ref().display().to_string()];
        self
    }

    /// Runs `solder` through a symbolic link at `link`, which this creates.
    pub fn invoked_as(mut self, link: &Path) -> Cli {
        std::os::unix::fs::symlink(program::solder(), link).expect("a new link");
        self.program = program::emulated(link);
        self
    }

    /// Runs each command line as a shell script, in which `solder` is the binary under test.
    pub fn shell(mut self) -> Cli {
        let words = self.program.iter().map(String::as_str);
        let solder = shlex::try_join(words).expect("a path without NUL");
        let script = format!("solder() {{ {solder} \"$@\"; }}; eval \"$1\"");
        // The second "sh" becomes `$0`, so the first argument of a command becomes `$1`.
        self.program = ["sh", "-c", &script, "sh"].into_words();
        self
    }

    /// Puts these words before the program, such as `strace -f`.
    pub fn wrapper(mut self, words: impl Args) -> Cli {
        self.wrapper.extend(words.into_words());
        self
    }

    /// Sets the server that commands connect to. Separate several servers with commas.
    pub fn endpoint(self, endpoint: impl fmt::Display) -> Cli {
        self.env("SOLDER_ENDPOINTS", endpoint.to_string())
    }

    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Cli {
        self.env.insert(name.to_owned(), value.as_ref().to_owned());
        self
    }

    pub fn env_remove(mut self, name: &str) -> Cli {
        self.env.remove(name);
        self
    }

    /// Makes commands find the programs in `dir` first.
    pub fn prepend_path(self, dir: &Path) -> Cli {
        let mut path = dir.as_os_str().to_owned();
        path.push(":");
        path.push(&self.env["PATH"]);
        self.env("PATH", path)
    }

    pub fn current_dir(mut self, dir: impl AsRef<Path>) -> Cli {
        self.current_dir = Some(dir.as_ref().to_owned());
        self
    }

    /// Sets the standard input, which is `/dev/null` by default.
    pub fn stdin(mut self, input: impl AsRef<[u8]>) -> Cli {
        self.stdin = Some(input.as_ref().to_owned());
        self
    }

    /// Sets how long a command may run before the test fails.
    pub fn timeout(mut self, timeout: Duration) -> Cli {
        self.timeout = timeout;
        self
    }
}

/// Running commands.
impl Cli {
    /// Runs a command to its end, whatever the result.
    #[track_caller]
    pub fn run(&self, args: impl Args) -> Output {
        self.spawn(args).wait_within(self.timeout)
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn ok(&self, args: impl Args) -> String {
        let output = self.run(args);
        assert!(output.is_success(), "{output:?}");
        output.stdout
    }

    /// Runs a command that must exit with status 1 and print nothing to its standard output.
    /// Returns its standard error.
    #[track_caller]
    pub fn fails(&self, args: impl Args) -> String {
        self.fails_with(1, args)
    }

    /// Like [`Cli::fails`], for another exit status.
    #[track_caller]
    pub fn fails_with(&self, status: i32, args: impl Args) -> String {
        let output = self.run(args);
        assert!(
            output.code == Some(status) && output.stdout.is_empty(),
            "expected an error with status {status}: {output:?}"
        );
        output.stderr
    }

    /// Runs a command that must succeed with JSON output, and returns its only result.
    #[track_caller]
    pub fn json(&self, args: impl Args) -> Value {
        let mut results = self.json_lines(args);
        assert_eq!(results.len(), 1, "expected one result: {results:?}");
        results.remove(0)
    }

    /// Runs a command that must succeed with JSON output, and returns the result in each line.
    #[track_caller]
    pub fn json_lines(&self, args: impl Args) -> Vec<Value> {
        let stdout = self.with_json_output().ok(args);
        stdout.lines().map(parse_json).collect()
    }

    /// Runs a command that must fail with JSON output, and returns the code of its error.
    #[track_caller]
    pub fn error_code(&self, args: impl Args) -> String {
        let output = self.with_json_output().run(args);
        assert!(!output.is_success(), "expected an error: {output:?}");
        output.error_code()
    }

    /// Repeats a command until it succeeds, and returns its standard output.
    #[track_caller]
    pub fn retry(&self, args: impl Args) -> String {
        self.wait_for(args, |_| true)
    }

    /// Repeats a command until it succeeds and its standard output satisfies `is_expected`.
    #[track_caller]
    pub fn wait_for(&self, args: impl Args, is_expected: impl Fn(&str) -> bool) -> String {
        let args = args.into_words();
        wait::until_ok(wait::TIMEOUT, || {
            let output = self.run(&args);
            if output.is_success() && is_expected(&output.stdout) {
                Ok(output.stdout)
            } else {
                Err(output)
            }
        })
    }

    /// Starts a command that keeps running.
    pub fn spawn(&self, args: impl Args) -> Process {
        let Some(input) = &self.stdin else {
            return Process::spawn(self.command(args));
        };

        let mut process = self.spawn_with_open_stdin(args);
        process.write_and_close_stdin(input.clone());
        process
    }

    /// Starts a command whose standard input stays open until [`Process::close_stdin`].
    pub fn spawn_with_open_stdin(&self, args: impl Args) -> Process {
        let mut command = self.command(args);
        command.stdin(Stdio::piped());
        Process::spawn(command)
    }

    /// Starts a command whose standard streams are a terminal.
    pub fn spawn_on_terminal(&self, args: impl Args) -> Process {
        Process::spawn_on_terminal(self.command(args))
    }

    /// Returns the command without starting it, for a test that connects its streams in another
    /// way.
    pub fn command(&self, args: impl Args) -> Command {
        let mut words = [self.wrapper.as_slice(), &self.program, &args.into_words()].concat();

        // To search a changed `PATH`, the standard library would fork the whole test program.
        let search_path = self.env.get("PATH").cloned().unwrap_or_default();
        if let Some(path) = program::find(&words[0], &search_path) {
            words[0] = path.display().to_string();
        }

        let mut command = program::command_from_words(&words);
        command.env_clear().envs(&self.env).stdin(Stdio::null());
        if let Some(dir) = &self.current_dir {
            command.current_dir(dir);
        }
        command
    }

    fn with_json_output(&self) -> Cli {
        self.clone().env("SOLDER_WRITE_OUT", "json")
    }
}

/// The result of a command that has exited.
#[derive(Clone)]
pub struct Output {
    pub command_line: String,
    /// `None` if a signal killed the command.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    pub fn is_success(&self) -> bool {
        self.code == Some(0)
    }

    /// Parses the standard output, also if the command has failed.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns the code of the JSON error in the last line of the standard error.
    #[track_caller]
    pub fn error_code(&self) -> String {
        let error = parse_json(self.stderr.lines().last().unwrap_or_default());
        let code = error["error"]["code"].as_str();
        code.unwrap_or_else(|| panic!("the error has no code: {self:?}")).to_owned()
    }
}

impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code {
            Some(code) => writeln!(f, "`{}` exited with status {code}", self.command_line)?,
            None => writeln!(f, "`{}` was killed by a signal", self.command_line)?,
        }
        write!(f, "stdout:\n{}\nstderr:\n{}", self.stdout, self.stderr)
    }
}

#[track_caller]
fn parse_json(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line:?}"))
}
