//! `solder history KEY`: prints the values that a key has had, from the web UI's `/page/history`.

use std::ffi::OsString;

use clap::Args;
use serde::{Deserialize, Serialize};
use solder_base::logging;
use solder_base::types::{Bytes, KeyRange, hex};
use solder_cli::{Format, Output, Report, Session, os_bytes};
use solder_cli_base::{CliError, CliResult, ErrorCode, go, store};
use solder_client::internal::ErrorKind;

/// The table shows this much of a value.
const VALUE_CHARS_MAX: usize = 60;

/// The server knows the time of a change to about ten seconds.
const TIME_FORMAT: &str = "%F %R %Z";

#[derive(Args)]
pub(crate) struct HistoryArgs {
    /// The key, which may have been deleted.
    key: OsString,
    /// Show at most N changes. 0 means no limit.
    #[arg(long, default_value_t = 20, value_name = "N")]
    limit: usize,
}

/// One response of the server.
#[derive(Deserialize)]
struct Page {
    versions: Vec<ReceivedVersion>,
    /// Where the next page starts.
    before: i64,
    end: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ReceivedVersion {
    revision: i64,
    /// In seconds.
    age: Option<u64>,
    is_deleted: bool,
    value: String,
    /// `value` is the whole value, and not a preview.
    can_edit: bool,
    bytes: usize,
}

#[derive(Serialize)]
struct HistoryReport {
    /// Newest first.
    changes: Vec<Change>,
    /// Why there are no older changes. `None` if `--limit` has ended the list.
    end: Option<String>,
    /// The command that restores the previous value.
    restore: Option<String>,
}

#[derive(Serialize)]
struct Change {
    revision: i64,
    /// In UTC.
    time: Option<String>,
    #[serde(skip)]
    time_s: Option<u64>,
    deleted: bool,
    /// `None` for a deletion, and for a value that is binary or very large.
    value: Option<String>,
    bytes: usize,
}

pub(crate) async fn run(args: HistoryArgs, session: &Session) -> CliResult {
    let key = os_bytes(&args.key);
    let limit = if args.limit == 0 { usize::MAX } else { args.limit };

    // The history is the board's local data. After this read, it has every acknowledged write.
    let current = session.client.range(&store::keys_at(KeyRange::single(key.clone()), 0)).await?;
    let mut before = store::revision_of(&current.header) + 1;

    let mut changes = Vec::new();
    let mut end = None;
    while end.is_none() && changes.len() <= limit {
        let page = fetch(&key, before, session).await?;
        changes.extend(page.versions.into_iter().map(Change::new));
        before = page.before;
        end = page.end;
    }

    if changes.is_empty() {
        let advice = if key.ends_with(b"/") { ". Name one key, and not a prefix" } else { "" };
        let key = go::quote(&key);
        let message = format!("{key} does not exist, and has no earlier values{advice}");
        return Err(CliError::other(message).with_code(ErrorCode::NotFound));
    }
    if changes.len() > limit {
        changes.truncate(limit);
        end = None;
    }

    let has_lease = current.kvs.iter().any(|kv| kv.lease != 0);
    let restore = restore_command(&key, &changes, has_lease);
    session.printer().print(&HistoryReport { changes, end, restore })
}

async fn fetch(key: &Bytes, before: i64, session: &Session) -> CliResult<Page> {
    let path = format!("/page/history?key={}&before={before}", hex(key));
    match session.client.request_text("GET", &path).await {
        Ok(body) => Ok(serde_json::from_str(&body)?),
        Err(error) if error.kind() == ErrorKind::HttpStatus(404) => Err(CliError::other(
            "this server has no web UI, which provides the history. Use `solder get KEY --rev N`",
        )
        .with_code(ErrorCode::Unsupported)),
        Err(error) => Err(CliError::web_ui_request(&error)),
    }
}

/// Returns `None` if the key has no previous value.
fn restore_command(key: &[u8], changes: &[Change], has_lease: bool) -> Option<String> {
    let [next, previous] = changes.array_windows().find(|[_, change]| !change.deleted)?;
    let mut command = "solder put".to_owned();
    if has_lease {
        command += " --ignore-lease";
    }

    let mut arguments = vec![key];
    match &previous.value {
        Some(value) if value.len() <= VALUE_CHARS_MAX && is_typable(value) => {
            arguments.push(value.as_bytes());
        }
        // The revision that wrote the value may be compacted.
        _ => command += &format!(" --from-rev {}", next.revision - 1),
    }

    if arguments.iter().any(|argument| argument.starts_with(b"-")) {
        command += " --";
    }
    for argument in arguments {
        command += &format!(" {}", shell_word(argument));
    }
    Some(command)
}

/// Tells whether a text survives being printed on a terminal, and pasted.
fn is_typable(text: &str) -> bool {
    text.chars().all(|char| char.is_alphanumeric() || char.is_ascii_graphic() || char == ' ')
}

fn shell_word(bytes: &[u8]) -> String {
    if let Ok(text) = str::from_utf8(bytes)
        && is_typable(text)
        && let Ok(word) = shlex::try_quote(text)
    {
        return word.into_owned();
    }

    // Not every shell has `$'\n'`, but `$(...)` drops the line breaks at its end.
    if let Some(start) = bytes.strip_suffix(b"\n") {
        return shell_word(start) + "$'\\n'";
    }
    let escape = |&byte: &u8| {
        let is_plain = byte.is_ascii_alphanumeric() || byte == b'/';
        if is_plain { char::from(byte).to_string() } else { format!("\\{byte:03o}") }
    };
    format!("\"$(printf '{}')\"", bytes.iter().map(escape).collect::<String>())
}

impl Change {
    fn new(version: ReceivedVersion) -> Change {
        let time_s = logging::now_s().zip(version.age).map(|(now, age)| now.saturating_sub(age));
        Change {
            revision: version.revision,
            time: time_s.map(logging::format_utc),
            time_s,
            deleted: version.is_deleted,
            value: version.can_edit.then_some(version.value),
            bytes: version.bytes,
        }
    }

    fn row(&self) -> [String; 3] {
        let time = match self.time_s {
            Some(time_s) => logging::format_local(time_s, TIME_FORMAT),
            None => "unknown".to_owned(),
        };
        let value = match &self.value {
            _ if self.deleted => "(deleted)".to_owned(),
            None => format!("({} bytes)", self.bytes),
            Some(value) if value.is_empty() => "(empty)".to_owned(),
            Some(value) => match value.char_indices().nth(VALUE_CHARS_MAX) {
                Some((end, _)) => format!("{}... ({} bytes)", &value[..end], self.bytes),
                None => value.clone(),
            },
        };
        [self.revision.to_string(), time, value]
    }
}

impl Report for HistoryReport {
    fn write_text(&self, output: &mut Output, format: Format) {
        let mut rows = vec![["REVISION", "TIME", "VALUE"].map(str::to_owned)];
        rows.extend(self.changes.iter().map(Change::row));
        output.list(&rows, format);

        let more = "There are older changes. Add --limit 0 to show all of them.";
        output.single_line(self.end.as_deref().unwrap_or(more));
        if let Some(command) = &self.restore {
            output.line(format_args!("To restore the previous value, run: {command}"));
        }
    }
}
