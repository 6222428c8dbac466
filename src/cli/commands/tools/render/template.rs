//! Renders a Jinja template, and explains its errors.

use std::path::Path;
use std::{fs, io, mem};

use minijinja::syntax::SyntaxConfig;
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior};
use solder_base::input;
use solder_client::client::Client;

use super::filters::{self, require_defined};
use super::functions::RenderContext;
use super::lines::Violation;
use super::missing;
use super::reader::{KeyReader, ReadSet};
use crate::{CliError, CliResult, go};

/// The step limit of the template engine. It allows a hundred thousand lines, and takes seconds on
/// the smallest board.
const FUEL: u64 = 5_000_000;

/// Limits the output, which is held in memory along with the old file.
const OUTPUT_BYTES_MAX: usize = 16 << 20;

/// A message names at most this many missing keys.
const NAMED_KEYS_MAX: usize = 10;

pub(super) struct Rendered {
    pub(super) text: CliResult<Vec<u8>>,
    pub(super) reads: ReadSet,
}

impl Rendered {
    /// Returns the text. A transient read error is returned as a client error, so that the session
    /// can diagnose it.
    pub(super) fn into_text(self) -> CliResult<Vec<u8>> {
        match self.reads.error {
            Some(error) if error.is_transient() => Err(error.into()),
            _ => self.text,
        }
    }
}

pub(super) async fn render(path: &Path, is_strict: bool, client: &Client) -> Rendered {
    let (path, options) = (path.to_owned(), client.options().clone());
    smol::unblock(move || {
        let context = RenderContext::new(KeyReader::new(Client::new(options).for_bulk_transfers()));
        let text =
            read_source(&path).and_then(|template| render_checked(&template, is_strict, &context));
        let reads = mem::take(&mut context.reader().reads);
        // A default in the template must not hide that a read has failed.
        let text = match (text, &reads.error) {
            (Ok(_), Some(error)) => Err(CliError::other(error)),
            (text, _) => text,
        };

        let text = text.map_err(|error| CliError::other(format!("{}: {error}", path.display())));
        Rendered { text, reads }
    })
    .await
}

/// Removes the byte order mark and the CRLF line endings of Windows editors, which most programs
/// would reject.
fn read_source(path: &Path) -> CliResult<String> {
    let bytes = fs::read(path).map_err(|error| CliError::other(go::reason(&error)))?;
    match str::from_utf8(&bytes) {
        Ok(text) if !text.contains('\0') => {
            Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n"))
        }
        _ => Ok(input::decode_text(&bytes)?),
    }
}

/// Renders the template, and rejects output in which a stored value adds lines. That check may
/// render it a second time.
fn render_checked(template: &str, is_strict: bool, context: &RenderContext) -> CliResult<Vec<u8>> {
    let text = render_once(template, context)
        .map_err(|error| explain(&error, template, &context.missing.unhandled()))?;
    let violation = context.lines.check(&text, is_strict, || render_once(template, context).ok());
    let (string, problem, filters) = match violation {
        None => return Ok(text.into_bytes()),
        Some(Violation::WithinLine(string)) => {
            (string, "that would land in the middle of a line", "`trim`, `json` or `raw`")
        }
        Some(Violation::WholeLines(string)) => {
            (string, "that --strict does not allow", "`indent` or `raw`")
        }
        Some(Violation::Untraceable(string)) => (
            string,
            "that the template handles in a way that cannot be checked",
            "`lines` or `raw`",
        ),
    };
    let origin = context
        .reader()
        .origin_of(&string.to_string())
        .unwrap_or_else(|| "a JSON value".to_owned());
    Err(CliError::other(format!(
        "{origin} contains a line break or NUL {problem}. Correct the key, or use a filter such \
         as {filters}"
    )))
}

fn render_once(template: &str, context: &RenderContext) -> Result<String, Error> {
    let mut jinja = Environment::new();
    // As in Ansible.
    jinja
        .set_syntax(SyntaxConfig::builder().trim_blocks(true).keep_trailing_newline(true).build()?);
    jinja.set_undefined_behavior(UndefinedBehavior::Strict);
    jinja.set_auto_escape_callback(|_| AutoEscape::None);
    let lines = context.lines.clone();
    jinja.set_formatter(move |output, state, value| {
        // The only undefined value that gets here is that of an `if` without an `else`.
        let value = if value.is_undefined() { value } else { require_defined(value)? };
        minijinja::escape_formatter(output, state, &lines.print(value))
    });
    jinja.set_fuel(Some(FUEL));
    context.add_functions(&mut jinja);
    filters::add(&mut jinja, context);
    missing::add_defaults(&mut jinja);
    context.lines.install(&mut jinja);
    let mut output = BoundedBuffer(Vec::new());
    jinja.template_from_str(template)?.render_captured_to((), &mut output)?;
    if !context.missing.unhandled().is_empty() {
        return Err(ErrorKind::UndefinedError.into());
    }
    Ok(String::from_utf8(output.0).expect("the engine writes strings"))
}

/// Whether an undefined value caused the error. For an operator or a filter, the template engine
/// reports that only in the text.
fn is_about_undefined(error: &Error) -> bool {
    match error.kind() {
        ErrorKind::UndefinedError => true,
        ErrorKind::CannotUnpack => false,
        _ => error.detail().is_some_and(|detail| detail.contains("undefined")),
    }
}

fn explain(error: &Error, template: &str, missing: &[String]) -> CliError {
    let reason = match (error.kind(), error.detail()) {
        (ErrorKind::OutOfFuel, _) => {
            "the template takes too many steps. Check its loops".to_owned()
        }
        (ErrorKind::WriteFailure, _) => {
            format!("the output is larger than {} MiB", OUTPUT_BYTES_MAX >> 20)
        }
        (ErrorKind::CannotUnpack, _) => {
            "cannot unpack. To get names and values, use keys('prefix/').items()".to_owned()
        }
        (ErrorKind::InvalidOperation, Some(detail)) => detail.to_owned(),
        (kind, Some(detail)) => format!("{kind}: {detail}"),
        (kind, None) => kind.to_string(),
    };
    let missing =
        Vec::from_iter(missing.iter().take(NAMED_KEYS_MAX).map(|key| go::quote(key.as_bytes())));
    let advice = if !missing.is_empty() {
        let keys = missing.join(", ");
        format!(": there is no key {keys}. Create it, or give a default: get('KEY', 'DEFAULT')")
    } else if is_about_undefined(error) && template.replace(' ', "").contains("|json") {
        ". The `json` filter writes JSON. To parse a JSON value, use `from_json`".to_owned()
    } else {
        String::new()
    };
    let line = error.line().and_then(|number| {
        let text: String =
            template.lines().nth(number.checked_sub(1)?)?.trim().chars().take(80).collect();
        Some(format!("line {number} (`{text}`): "))
    });
    CliError::other(format!("{}{reason}{advice}", line.unwrap_or_default()))
}

struct BoundedBuffer(Vec<u8>);

impl io::Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > OUTPUT_BYTES_MAX {
            Err(io::ErrorKind::FileTooLarge.into())
        } else {
            self.0.write(bytes)
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
