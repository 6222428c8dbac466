//! Tells a file from a service's name, and reads the services in that file.

use std::fmt::Display;
use std::fs;

use solder_base::input::{decode_text, unquote};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_service_runtime::consul::{FileService, parse_file};

use super::description::ServiceArgs;

/// The extensions of the formats that Solder does not read, but that a user may try.
const OTHER_FORMATS: [&str; 4] = ["hcl", "toml", "yaml", "yml"];

/// The result does not depend on whether the file exists, so that a mistyped path is an error.
pub(super) fn is_path(argument: &str) -> bool {
    let extension = extension(argument);
    argument.contains('/') || extension == "json" || OTHER_FORMATS.contains(&&*extension)
}

fn extension(path: &str) -> String {
    unquote(path).rsplit_once('.').unwrap_or_default().1.to_ascii_lowercase()
}

/// Reads the file that `args` names, and validates all its services.
pub(super) fn read(args: &ServiceArgs) -> CliResult<Vec<FileService>> {
    let path = &args.service;
    if args.has_flags() {
        return Err(CliError::usage(format!(
            "flags cannot change the services of a file. Put those settings in {path}"
        )));
    }

    let invalid = |error: &dyn Display| {
        CliError::other(format!("cannot add {path}: {error}")).with_code(ErrorCode::InvalidInput)
    };
    if OTHER_FORMATS.contains(&&*extension(path)) {
        return Err(invalid(
            &r#"Solder reads only Consul's JSON format. Example: {"service": {"name": "web", "port": 80}}"#,
        ));
    }

    let bytes = fs::read(path).map_err(|error| invalid(&error))?;
    let text = decode_text(&bytes).map_err(|error| invalid(&error))?;
    parse_file(&text).map_err(|error| invalid(&error))
}
