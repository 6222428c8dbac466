//! Renders a Jinja template, and explains its errors.
//!
//! The template engine is synchronous and reads keys as it needs them, so each render runs on a
//! separate thread with its own client.

use std::path::{Path, PathBuf};
use std::{fs, io, mem};

use minijinja::syntax::SyntaxConfig;
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior};
use solder_base::blocking::unblock;
use solder_base::input;
use solder_cli_base::{CliError, CliResult, ErrorCode, go};
use solder_client::client::Client;

use super::filters::{self, BYTE_ORDER_MARK, require_defined};
use super::functions::RenderContext;
use super::lines::Violation;
use super::reader::{KeyReader, ReadSet};
use super::{environment, line_filters, missing};

/// The step limit of the template engine. It allows a hundred thousand lines, and takes seconds on
/// the smallest board.
const FUEL: u64 = 5_000_000;

/// Limits the output, which is held in memory along with the old file.
const OUTPUT_BYTES_MAX: usize = 16 << 20;

/// A message names at most this many missing keys.
const NAMED_KEYS_MAX: usize = 10;

/// The number of characters of a template's line that an error message shows.
const LINE_PREVIEW_CHARS: usize = 80;

/// The result of a render. Even if it failed, `reads` tells which keys to watch.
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

/// What decides the text of the output.
#[derive(Clone)]
pub(crate) enum Source {
    /// With `is_strict`, a stored value with several lines is rejected even if it stands alone on
    /// its line.
    Jinja { path: PathBuf, is_strict: bool },
    /// The keys under the prefix, as environment variables.
    Environment { prefix: String },
}

impl Source {
    pub(crate) fn path(&self) -> Option<&Path> {
        match self {
            Source::Jinja { path, .. } => Some(path),
            Source::Environment { .. } => None,
        }
    }

    fn name(&self) -> String {
        match self {
            Source::Jinja { path, .. } => path.display().to_string(),
            Source::Environment { prefix } => format!("--env {}", go::quote(prefix.as_bytes())),
        }
    }
}

/// A source, with the cluster whose keys it reads.
pub(crate) struct Template<'a> {
    pub(crate) source: Source,
    pub(crate) client: &'a Client,
    /// Read the board's own copy, which needs no quorum.
    pub(crate) is_serializable: bool,
}

impl Template<'_> {
    /// Renders the source with the current keys.
    pub(super) async fn render(&self) -> Rendered {
        let source = self.source.clone();
        let is_serializable = self.is_serializable;
        let options = self.client.options().clone();
        unblock(move || {
            let client = Client::new(options).for_bulk_transfers();
            render_blocking(&source, KeyReader::new(client, is_serializable))
        })
        .await
    }
}

fn render_blocking(source: &Source, reader: KeyReader) -> Rendered {
    let context = RenderContext::new(reader);
    let mut text = match source {
        Source::Jinja { path, is_strict } => {
            read_source(path).and_then(|template| render_checked(&template, *is_strict, &context))
        }
        Source::Environment { prefix } => environment::render(prefix, &mut context.reader()),
    };
    let reads = mem::take(&mut context.reader().reads);

    // A default in the template must not hide that a read has failed.
    if text.is_ok()
        && let Some(error) = &reads.error
    {
        text = Err(CliError::other(error));
    }

    let text = text.map_err(|error| {
        let code = reads.error.as_ref().map_or(error.code(), ErrorCode::of_request);
        CliError::other(format!("{}: {error}", source.name())).with_code(code)
    });
    Rendered { text, reads }
}

/// Removes the byte order mark and the CRLF line endings of Windows editors, which most programs
/// would reject.
fn read_source(path: &Path) -> CliResult<String> {
    let bytes = fs::File::open(path)
        .and_then(|mut file| input::read_bounded(&mut file, input::DATA_MIB_MAX))
        .map_err(|error| CliError::other(go::reason(&error)).with_code(ErrorCode::of_io(&error)))?;
    match str::from_utf8(&bytes) {
        Ok(text) if !text.contains('\0') => {
            Ok(text.trim_start_matches(BYTE_ORDER_MARK).replace("\r\n", "\n"))
        }
        _ => Ok(input::decode_text(&bytes)?),
    }
}

/// Renders the template, and rejects output in which a stored value adds lines. That check may
/// render it a second time.
fn render_checked(template: &str, is_strict: bool, context: &RenderContext) -> CliResult<Vec<u8>> {
    let text = render_once(template, context)
        .map_err(|error| explain(&error, template, &context.missing.unhandled()))?;

    let render_again = || render_once(template, context).ok();
    match context.lines.check(&text, is_strict, render_again) {
        None => Ok(text.into_bytes()),
        Some(violation) => Err(explain_violation(violation, context)),
    }
}

fn render_once(template: &str, context: &RenderContext) -> Result<String, Error> {
    let jinja = engine(context)?;
    let mut output = BoundedBuffer { bytes: Vec::new() };
    jinja.template_from_str(template)?.render_captured_to((), &mut output)?;

    // Reading a missing key does not fail immediately, because the template may still handle it
    // with `default` or `is defined`.
    if !context.missing.unhandled().is_empty() {
        return Err(ErrorKind::UndefinedError.into());
    }
    Ok(String::from_utf8(output.bytes).expect("the engine writes strings"))
}

/// Sets up the template engine with Solder's functions and filters.
fn engine(context: &RenderContext) -> Result<Environment<'static>, Error> {
    // Whitespace is handled as in Ansible.
    let syntax = SyntaxConfig::builder().trim_blocks(true).keep_trailing_newline(true).build()?;
    let mut jinja = Environment::new();
    jinja.set_syntax(syntax);
    jinja.set_undefined_behavior(UndefinedBehavior::Strict);
    jinja.set_auto_escape_callback(|_| AutoEscape::None);
    jinja.set_fuel(Some(FUEL));

    let lines = context.lines.clone();
    jinja.set_formatter(move |output, state, value| {
        // The only undefined value that gets here is that of an `if` without an `else`.
        if !value.is_undefined() {
            require_defined(value)?;
        }
        minijinja::escape_formatter(output, state, &lines.print(value))
    });

    context.add_functions(&mut jinja);
    filters::add(&mut jinja, context);
    missing::add_defaults(&mut jinja);
    // This wraps existing filters for the line break check, so it must come last.
    line_filters::install(&context.lines, &mut jinja);
    Ok(jinja)
}

fn explain_violation(violation: Violation, context: &RenderContext) -> CliError {
    let (string, problem, filters) = match violation {
        Violation::WithinLine(string) => {
            (string, "that would land in the middle of a line", "`trim`, `json` or `raw`")
        }
        Violation::WholeLines(string) => {
            (string, "that --strict does not allow", "`indent` or `raw`")
        }
        Violation::Untraceable(string) => (
            string,
            "that the template handles in a way that cannot be checked",
            "`lines` or `raw`",
        ),
    };

    let origin = context.reader().origin_of(&string.to_string());
    let origin = origin.as_deref().unwrap_or("a JSON value");
    CliError::other(format!(
        "{origin} contains a line break or NUL {problem}. Correct the key, or use a filter such \
         as {filters}"
    ))
    .with_code(ErrorCode::InvalidInput)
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

/// Turns an error of the engine into a message that says where it is, what is wrong, and what to
/// do.
fn explain(error: &Error, template: &str, missing_keys: &[String]) -> CliError {
    let location = error_location(error, template).unwrap_or_default();
    let reason = error_reason(error);
    let advice = error_advice(error, template, missing_keys);
    CliError::other(format!("{location}{reason}{advice}")).with_code(ErrorCode::InvalidInput)
}

fn error_location(error: &Error, template: &str) -> Option<String> {
    let number = error.line()?;
    let line = template.lines().nth(number.checked_sub(1)?)?;
    let preview: String = line.trim().chars().take(LINE_PREVIEW_CHARS).collect();
    Some(format!("line {number} (`{preview}`): "))
}

fn error_reason(error: &Error) -> String {
    match (error.kind(), error.detail()) {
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
        (ErrorKind::SyntaxError, Some(detail)) => format!("Jinja syntax error: {detail}"),
        (kind, Some(detail)) => format!("{kind}: {detail}"),
        (kind, None) => kind.to_string(),
    }
}

fn error_advice(error: &Error, template: &str, missing_keys: &[String]) -> String {
    if matches!(error.kind(), ErrorKind::SyntaxError | ErrorKind::UndefinedError)
        && is_go_template(template)
    {
        ". Templates are written in Jinja, not in Go as for confd or consul-template. For example, \
         write {{ get('app/port') }} and {% for s in services('web') %}"
            .to_owned()
    } else if !missing_keys.is_empty() {
        let quoted = missing_keys.iter().take(NAMED_KEYS_MAX).map(|key| go::quote(key.as_bytes()));
        let keys = quoted.collect::<Vec<_>>().join(", ");
        format!(": there is no key {keys}. Create it, or give a default: get('KEY', 'DEFAULT')")
    } else if is_about_undefined(error) && template.replace(' ', "").contains("|json") {
        ". The `json` filter writes JSON. To parse a JSON value, use `from_json`".to_owned()
    } else {
        String::new()
    }
}

/// Looks for an expression that starts as only one in Go does.
fn is_go_template(template: &str) -> bool {
    const GO_STARTS: [&str; 6] = [".", "$", "/*", "end}}", "end }}", "end -}}"];

    template.split("{{").skip(1).any(|expression| {
        let expression = expression.trim_start_matches(['-', ' ']);
        // Go passes arguments without parentheses, as in `getv "/app/port"`.
        let arguments = expression.trim_start_matches(char::is_alphanumeric);
        let is_call = arguments != expression
            && [" \"", " .", " $", " `"].iter().any(|start| arguments.starts_with(start));
        is_call || GO_STARTS.iter().any(|start| expression.starts_with(start))
    })
}

/// Collects the output, and fails when it exceeds `OUTPUT_BYTES_MAX`.
struct BoundedBuffer {
    bytes: Vec<u8>,
}

impl io::Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > OUTPUT_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
