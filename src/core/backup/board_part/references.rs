//! Finds the files that the configuration refers to: certificates, keys, templates and programs.
//!
//! Files with live state, such as a sensor's file or a program's log, must not be restored. So a
//! path counts only in a setting that is known to name a fixed file.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use solder_base::input;
use solder_cli_base::systemd::environment;

/// The `PATH` of a systemd service.
const PROGRAM_DIRS: [&str; 4] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"];
const SCRIPT_EXTENSIONS: [&str; 9] = ["awk", "bash", "js", "lua", "php", "pl", "py", "rb", "sh"];

/// How the keys of settings end, in lower case.
const COMMAND_KEYS: [&str; 3] = ["command", "on-alert", "reload"];
const FILE_KEYS: [&str; 6] = ["file", "cert", "key", "-ca", "board", "auth-token"];

/// The files of one setting, which may also be a flag, a variable or a line of a unit.
pub(super) fn of_setting(key: &str, value: &str) -> Vec<PathBuf> {
    let key = key.trim().to_ascii_lowercase().replace('_', "-");
    let has_suffix = |suffixes: &[&str]| suffixes.iter().any(|suffix| key.ends_with(suffix));

    if has_suffix(&COMMAND_KEYS) || key.starts_with("exec") {
        of_command(value)
    } else if has_suffix(&FILE_KEYS) {
        // `auth-token` has options with paths, and `EnvironmentFile=` may begin with a dash.
        let pieces = input::unquote(value).trim_start_matches('-').split([',', '=']);
        pieces.map(PathBuf::from).filter(|path| is_absolute_file(path)).collect()
    } else if key == "environment" {
        of_assignments(shlex::split(value).unwrap_or_default().join("\n").as_bytes())
    } else {
        Vec::new()
    }
}

pub(super) fn of_environment_file(file: &[u8]) -> Vec<PathBuf> {
    let variables = environment::parse_file(file).unwrap_or_default();
    variables.iter().flat_map(|(name, value)| of_setting(name, value)).collect()
}

/// The files of a drop-in or of a singleton's settings, which have one `KEY=VALUE` on each line.
pub(super) fn of_assignments(file: &[u8]) -> Vec<PathBuf> {
    let text = input::decode_text(file).unwrap_or_default();
    let lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    let settings = lines.filter_map(|line| line.split_once('='));
    settings.flat_map(|(key, value)| of_setting(key, value)).collect()
}

/// The program of a command, and the scripts among its arguments.
fn of_command(command: &str) -> Vec<PathBuf> {
    // systemd has prefixes for a program. A word may itself be a command, as after `sh -c`.
    let command = command.trim_start_matches([' ', '-', '+', '!', '@']);
    let words = shlex::split(command).unwrap_or_default();
    let pieces = command.split([' ', ',', ';', '"', '\'']).filter(|piece| !piece.is_empty());

    let program = pieces.clone().next().and_then(|name| {
        PROGRAM_DIRS.iter().map(|dir| Path::new(dir).join(name)).find(|path| path.is_file())
    });
    let arguments = words.iter().map(String::as_str).chain(pieces).map(PathBuf::from);
    arguments.filter(|path| is_absolute_file(path) && is_program(path)).chain(program).collect()
}

fn is_program(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    SCRIPT_EXTENSIONS.iter().any(|known| extension == *known)
        || path.metadata().is_ok_and(|file| file.permissions().mode() & 0o111 != 0)
}

fn is_absolute_file(path: &Path) -> bool {
    path.is_absolute() && path.is_file()
}

/// The files in the arguments of `solder render` or `solder mirror`.
#[derive(Default)]
pub(super) struct JobFiles {
    pub(super) inputs: Vec<PathBuf>,
    pub(super) output: Option<PathBuf>,
}

/// Reads the names and values of a command's arguments from a file. Returns `None` if the file does
/// not hold arguments of that command. It may be a template.
pub type JobParser = fn(command: &str, file: &Path) -> Option<Vec<(String, OsString)>>;

pub(super) fn of_job(command: &str, file: &Path, parse: JobParser) -> Option<JobFiles> {
    let dir = file.parent()?;
    let mut files = JobFiles::default();
    let arguments = parse(command, file)?;
    let has_prefix = arguments.iter().any(|(id, value)| id == "env" && value == "true");
    for (id, value) in arguments {
        match id.as_str() {
            // With --env, this argument is a prefix of keys, even if it looks like a path.
            "template" if has_prefix => {}
            "template" => files.inputs.push(dir.join(value)),
            "file" => files.output = Some(dir.join(value)),
            "check" => files.inputs.extend(of_command(value.to_str()?)),
            _ => files.inputs.extend(of_setting(&id, value.to_str()?)),
        }
    }
    Some(files)
}
