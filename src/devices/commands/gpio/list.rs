//! `gpio list`: prints the devices and GPIO lines of the boards as a table or as JSON.

use std::io::{self, IsTerminal as _};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Serialize;
use solder_base::input::natural_order;
use solder_cli::{Format, Output, Report, Session, board_order};
use solder_cli_base::CliResult;
use solder_device_logic::controller::ShownCause;
use solder_device_logic::{
    BoardOverview, DeviceKind, DeviceName, DeviceState, Health, Overview, PendingLevel,
};

use super::rounded_with_unit;

pub(super) const LOCAL_TIME_FORMAT: &str = "%F %T %Z";

/// RFC 3339, which has no spaces that would shift a script's columns.
const PIPED_TIME_FORMAT: &str = "%FT%T%:z";

#[derive(Serialize)]
#[serde(transparent)]
struct DeviceList {
    overview: Overview,
    /// Text only counts the free lines (GPIO lines that are not devices), instead of listing them.
    #[serde(skip)]
    counts_free_lines: bool,
    #[serde(skip)]
    layout: Layout,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// Rounds values, adds units and `active-low`, and has the column `NOTE` instead of `USER`.
    Terminal,
    /// Scripts depend on these columns.
    Piped,
}

impl Report for DeviceList {
    fn write_text(&self, output: &mut Output, format: Format) {
        let overview = &self.overview;
        let mut rows = device_rows(overview, self.layout);
        let mut free_lines = free_line_rows(overview);
        if !self.counts_free_lines {
            rows.append(&mut free_lines);
        }

        output.list(&rows, format);
        if !free_lines.is_empty() {
            output.line(format_args!("Free lines: {}. Add --all to list them", free_lines.len()));
        }
        for (board, info) in sorted_boards(overview).filter(|(_, info)| !info.sensors.is_empty()) {
            let sensors = info.sensors.join(", ");
            output.single_line(format_args!("Sensors found on {board}: {sensors}"));
        }
        // The row of a device already shows its command.
        for (name, command) in &overview.waiting {
            if !overview.devices.contains_key(name) {
                output.single_line(format_args!(
                    "{name}: {}: {}",
                    describe_wanted(command),
                    command.why
                ));
            }
        }
        for note in &overview.notes {
            output.single_line(format_args!("Note: {note}"));
        }
    }
}

pub(super) fn print(
    overview: &Overview,
    board: Option<&str>,
    all: bool,
    session: &Session,
) -> CliResult {
    let names = Vec::from_iter(sorted_boards(overview).map(|(name, _)| name.as_str())).join(", ");
    let overview = filter_board(overview, board);

    let hint = if overview.boards.is_empty() && !names.is_empty() {
        format!(
            "No board named {:?} has devices or GPIO lines. Choose one of: {names}",
            board.unwrap_or_default()
        )
    } else {
        format!(
            "{} has published devices or GPIO lines that you may read. Set `gpio = \"auto\"` in a \
             board's config file, or run `solder serve --gpio simulated` for simulated lines",
            board.map_or("No board".to_owned(), |board| format!("No board named {board:?}"))
        )
    };
    let is_empty = overview.devices.is_empty()
        && overview.boards.values().all(|board| board.lines.is_empty() && board.sensors.is_empty());
    session.hint_if(is_empty, &hint);

    let layout = if io::stdout().is_terminal() { Layout::Terminal } else { Layout::Piped };
    // On a terminal, the free lines would push the devices off the screen.
    let counts_free_lines = !all && !overview.devices.is_empty() && layout == Layout::Terminal;
    session.printer().print(&DeviceList { overview, counts_free_lines, layout })
}

/// Filters the overview to one board, if given. Matches the board's name or host name, ignoring
/// case.
pub(super) fn filter_board(overview: &Overview, board: Option<&str>) -> Overview {
    let mut overview = overview.clone();
    let Some(board) = board else { return overview };

    let matches = |name: &str| name.to_lowercase() == board.to_lowercase();
    let hosts = overview.boards.iter().filter(|(_, info)| matches(&info.host));
    let hosts: Vec<String> = hosts.map(|(name, _)| name.clone()).collect();
    let is_selected = |name: &str| matches(name) || hosts.iter().any(|host| host == name);
    let is_on_board =
        |device: &str| device.split_once('/').is_some_and(|(board, _)| is_selected(board));

    overview.devices.retain(|name, _| is_on_board(name));
    overview.waiting.retain(|name, _| is_on_board(name));
    overview.orphans.retain(|orphan| is_on_board(&orphan.output));
    overview.boards.retain(|name, _| is_selected(name));
    overview
}

fn sorted_boards(overview: &Overview) -> impl Iterator<Item = (&String, &BoardOverview)> {
    let mut boards = Vec::from_iter(&overview.boards);
    boards.sort_by(|(left, _), (right, _)| natural_order(left, right));
    boards.into_iter()
}

/// The headings, and a row for each device.
fn device_rows(overview: &Overview, layout: Layout) -> Vec<[String; 7]> {
    let notes = if layout == Layout::Terminal { "NOTE" } else { "USER" };
    let mut rows =
        vec![["DEVICE", "STATE", "DIRECTION", "LINE", notes, "SINCE", "BY"].map(str::to_owned)];

    // A line that is in use but not configured is named after the line. These follow the configured
    // devices.
    let mut devices = Vec::from_iter(&overview.devices);
    devices.sort_by(|(left, _), (right, _)| board_order(left, right));
    devices.sort_by_key(|(name, state)| {
        name.split_once('/').is_some_and(|(_, name)| name == state.line)
    });
    for (name, state) in devices {
        rows.push(row(name, state, notes_column(state, layout), layout));
    }

    // Also list the devices under the board's host name, which is the name that users look for.
    for (board, info) in sorted_boards(overview).filter(|(_, info)| !info.host.is_empty()) {
        for (name, state) in &overview.devices {
            if let Some(device) = DeviceName::parse(name).filter(|device| device.board == *board) {
                let alias = format!("{}/{}", info.host, device.name);
                rows.push(row(&alias, state, format!("host name alias of {name}"), layout));
            }
        }
    }
    rows
}

fn free_line_rows(overview: &Overview) -> Vec<[String; 7]> {
    let mut rows = Vec::new();
    for (board, info) in sorted_boards(overview) {
        // Skip lines that belong to devices, which are already listed.
        let is_own = |name: &str| name.split_once('/').is_some_and(|(of, _)| of == board);
        let own = || overview.devices.iter().filter(|(name, _)| is_own(name));

        for line in &info.lines {
            if own().any(|(_, state)| line.is_named(&state.line)) {
                continue;
            }
            rows.push([
                format!("{board}/{}", line.name),
                String::new(),
                line.direction.clone(),
                line.name.clone(),
                line.consumer.clone(),
                String::new(),
                String::new(),
            ]);
        }
    }
    rows
}

fn row(name: &str, state: &DeviceState, notes: String, layout: Layout) -> [String; 7] {
    let direction = match state.kind {
        DeviceKind::Output => "output",
        DeviceKind::Sensor if state.number.is_some() => "number",
        DeviceKind::Sensor | DeviceKind::Input => "input",
    };
    [
        name.to_owned(),
        if layout == Layout::Terminal { rounded_with_unit(state) } else { state.state.clone() },
        direction.to_owned(),
        state.line.clone(),
        notes,
        local_time(&state.since, layout),
        describe_cause(&state.by).to_owned(),
    ]
}

/// Converts a time in UTC to this machine's time zone. Any other text stays as it is.
fn local_time(utc: &str, layout: Layout) -> String {
    let Ok(time) = utc.parse::<Timestamp>() else { return utc.to_owned() };

    let zone = TimeZone::try_system().unwrap_or(TimeZone::UTC);
    let format = if layout == Layout::Terminal { LOCAL_TIME_FORMAT } else { PIPED_TIME_FORMAT };
    time.to_zoned_datetime(zone).strftime(format).to_string()
}

/// Translates a stored cause for display.
pub(super) fn describe_cause(by: &str) -> &str {
    match ShownCause::parse(by) {
        ShownCause::Startup => "startup",
        ShownCause::LongestOn => "longest-on limit",
        ShownCause::Failsafe => "failsafe (board was cut off)",
        ShownCause::AutomationEnded => "automation ended",
        ShownCause::Input(_) | ShownCause::Interlock(_) => by,
        ShownCause::Other(text) => text,
    }
}

/// The column `NOTE` or `USER` of a device, with any notes about its settings and its state.
fn notes_column(state: &DeviceState, layout: Layout) -> String {
    let mut notes = Vec::new();
    if state.active_low && layout == Layout::Terminal {
        notes.push("active-low".to_owned());
    }
    if let Some(range) = &state.number {
        notes.push(range.describe(&state.unit));
    }
    if state.health == Health::Offline && state.is_known() {
        notes.push(format!("{} (last known state)", state.reason));
    } else if !state.reason.is_empty() {
        notes.push(state.reason.clone());
    }
    if state.throttled {
        notes.push("throttled: it changes too often".to_owned());
    }

    if let Some(wanted) = &state.wanted {
        let text = describe_wanted(wanted);
        let is_repeated =
            wanted.why.is_empty() || notes.iter().any(|note| note.starts_with(&wanted.why));
        notes.push(if is_repeated { text } else { format!("{text}: {}", wanted.why) });
    }

    match layout {
        Layout::Terminal => notes.join("; "),
        Layout::Piped if notes.is_empty() => "solder".to_owned(),
        Layout::Piped => format!("solder: {}", notes.join("; ")),
    }
}

/// Describes a requested level that the output does not have yet. It `waits` if the board has not
/// seen the command.
fn describe_wanted(wanted: &PendingLevel) -> String {
    let level = &wanted.level;
    if !wanted.waits {
        format!("'{level}' was requested")
    } else if wanted.by.is_empty() {
        format!("'{level}' is pending")
    } else {
        format!("'{level}' by {} is pending", describe_cause(&wanted.by))
    }
}
