//! Generates the pages in docs/reference/ from the code, and fails if a page is out of date.
//!
//! To rewrite the pages: `UPDATE_GOLDENFILES=1 cargo test --test integration project::reference`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::json;
use solder_client::rpc::conditions;
use solder_server::config::{Handling, KEYS, Key, KeySpec};
use test_support::cluster::Cluster;
use test_support::golden;
use test_support::http::{Connection, Request};
use test_support::wait::{TIMEOUT, until_ok};

use super::docs::{files, read, root};

const UPDATE: &str = "UPDATE_GOLDENFILES=1 cargo test --test integration project::reference";

fn check_page(name: &str, source: &str, blocks: &[String]) {
    let notice = format!("<!-- Generated from {source}. Do not edit. To update, run: {UPDATE} -->");
    let page = format!("{notice}\n\n{}\n", blocks.join("\n\n"));
    golden::assert_file(
        format!("docs/reference/{name}.md"),
        &page,
        &format!("To update the page, run: {UPDATE}"),
    );
}

// Markdown

fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| {
        format!("| {} |", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
    };
    let head = [line(header.map(str::to_owned)), format!("{}|", "|---".repeat(N))];
    head.into_iter().chain(rows.into_iter().map(line)).collect::<Vec<_>>().join("\n")
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

fn code_list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    items.into_iter().map(|item| code(item.as_ref())).collect::<Vec<_>>().join(", ")
}

fn fenced(lines: &[impl AsRef<str>]) -> String {
    let lines: Vec<&str> = lines.iter().map(|line| line.as_ref()).collect();
    let lines: Vec<&str> =
        lines.iter().map(|line| line.strip_prefix("  ").unwrap_or(line)).collect();
    format!("```text\n{}\n```", lines.join("\n"))
}

/// Converts text for a terminal to Markdown. Flags and quoted text become code, and other markup is
/// escaped.
fn markdown(text: &str) -> String {
    let (mut result, mut rest) = (String::new(), text);
    while let Some(next) = rest.chars().next() {
        let starts_word = result.is_empty() || result.ends_with([' ', '(']);
        if let Some((span, after)) = code_span(rest).filter(|_| starts_word || next == '`') {
            result += &code(span);
            rest = after;
            continue;
        }
        if "\\*<[]$~".contains(next) {
            result.push('\\');
        }
        result.push(next);
        rest = &rest[next.len_utf8()..];
    }
    result
}

/// If `text` starts with a flag or a quotation, returns that and the remaining text.
fn code_span(text: &str) -> Option<(&str, &str)> {
    if text.starts_with("--") {
        let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        return Some(text.split_at(end.unwrap_or(text.len())));
    }
    let quote = text.chars().next().filter(|c| matches!(c, '`' | '\''))?;
    text[1..].split_once(quote)
}

/// Adds a full stop, which clap removes from short help texts.
fn sentence(text: &str) -> String {
    let text = text.trim();
    if text.is_empty() || text.ends_with(['.', ':']) { text.to_owned() } else { format!("{text}.") }
}

/// The Rust files below `folder`, without their unit tests.
fn sources(folder: &str) -> BTreeMap<PathBuf, String> {
    let paths =
        files(&root().join(folder), ".rs").into_iter().filter(|path| !path.ends_with("tests.rs"));
    let without_tests =
        |text: String| text.split("\nmod tests {").next().unwrap_or_default().to_owned();
    paths.map(|path| (path.clone(), without_tests(read(&path)))).collect()
}

#[test]
fn terminal_text_becomes_markdown() {
    for (text, expected) in [
        ("the board's URL from 'solder invite'", "the board's URL from `solder invite`"),
        ("Requires --cert-file. '*' allows all", "Requires `--cert-file`. `*` allows all"),
        ("`a --b <c>` or a*<b> (--rev)", "`a --b <c>` or a\\*\\<b> (`--rev`)"),
    ] {
        assert_eq!(markdown(text), expected);
    }
    assert_eq!(split_aliases("Delete [aliases: remove, rm]"), ("Delete", vec!["remove", "rm"]));
    assert_eq!(
        describe("Listen here [env: SOLDER_A=] [default: http://[::]:1]"),
        "Listen here. Variable: `SOLDER_A`. Default: `http://[::]:1`."
    );
}

// Commands

/// The parts of a command's `--help`.
#[derive(Default)]
struct Help {
    description: Vec<String>,
    usage: Vec<String>,
    sections: Vec<Section>,
    /// Text below the usage that is not in a section.
    notes: Vec<String>,
}

/// A heading such as `Options:`, and the indented lines below it.
struct Section {
    title: String,
    lines: Vec<String>,
}

impl Section {
    /// The names and descriptions of the commands, arguments or flags, except those that clap adds.
    fn entries(&self) -> Vec<(String, String)> {
        /// clap indents a description by at least this much if it is not on the same line as the
        /// name.
        const DESCRIPTION_INDENT: &str = "          ";
        let mut entries: Vec<(String, String)> = Vec::new();
        for line in &self.lines {
            match entries.last_mut() {
                Some((_, text)) if line.starts_with(DESCRIPTION_INDENT) => {
                    *text = format!("{text} {}", line.trim());
                }
                _ => {
                    let (name, text) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
                    entries.push((name.to_owned(), text.trim().to_owned()));
                }
            }
        }
        entries
            .retain(|(name, _)| !["help", "-h, --help", "-V, --version"].contains(&name.as_str()));
        entries
    }

    fn has_flags(&self) -> bool {
        self.lines.iter().any(|line| line.trim_start().starts_with('-'))
    }
}

/// Runs `solder PATH --help` without environment variables, because clap prints their values.
fn run_help(path: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_solder"));
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("SOLDER_")) {
            command.env_remove(name);
        }
    }
    command.args(path.split_whitespace()).arg("--help").output().expect("solder runs")
}

impl Help {
    /// `path` is the command without the program's name, such as `member add`.
    fn of(path: &str) -> Help {
        let output = run_help(path);
        assert!(output.status.success(), "solder {path} --help: {output:?}");
        let text = String::from_utf8(output.stdout).expect("UTF-8");
        let (description, rest) = text.split_once("\nUsage: ").expect("a usage line");
        let (usage, rest) = rest.split_once("\n\n").unwrap_or((rest, ""));
        let mut help = Help {
            description: description.lines().map(str::to_owned).collect(),
            usage: usage.lines().map(|line| line.trim().to_owned()).collect(),
            ..Help::default()
        };
        let mut is_in_section = false;
        for line in rest.lines() {
            if let Some(title) = line.strip_suffix(':').filter(|_| !line.starts_with(' ')) {
                help.sections.push(Section { title: title.to_owned(), lines: Vec::new() });
                is_in_section = true;
                continue;
            }
            is_in_section &= line.is_empty() || line.starts_with(' ');
            match help.sections.last_mut().filter(|_| is_in_section) {
                Some(section) => {
                    section.lines.extend((!line.trim().is_empty()).then(|| line.to_owned()))
                }
                None => help.notes.push(line.to_owned()),
            }
        }
        help
    }
}

/// Converts lines of help text to Markdown blocks. Indented lines are code.
fn paragraphs(lines: &[String]) -> Vec<String> {
    let runs = lines.split(|line| line.trim().is_empty());
    let runs = runs.flat_map(|run| run.chunk_by(|a, b| a.starts_with(' ') == b.starts_with(' ')));
    runs.map(|run| {
        if run[0].starts_with(' ') { fenced(run) } else { sentence(&markdown(&run.join(" "))) }
    })
    .collect()
}

/// Converts the help of a flag or command to Markdown, with clap's `[default: 5s]` and the like as
/// sentences.
fn describe(text: &str) -> String {
    const NOTES: [(&str, &str); 5] = [
        ("[default: ", "Default"),
        ("[env: ", "Variable"),
        ("[possible values: ", "Values"),
        ("[alias: ", "Alias"),
        ("[aliases: ", "Aliases"),
    ];
    let notes =
        NOTES.iter().filter_map(|(start, label)| Some((text.rfind(start)?, start.len(), label)));
    let Some((position, skip, label)) = notes.max() else {
        return sentence(&markdown(text.trim()));
    };
    let (value, after) = text[position + skip..].rsplit_once(']').expect("a closing bracket");
    let value = value.trim_end_matches('=');
    let value = if value.contains(' ') { markdown(value) } else { code(value) };
    let after = describe(after.trim_start_matches('.'));
    format!("{} {label}: {value}. {after}", describe(&text[..position])).trim().to_owned()
}

fn flag_table(kind: &str, entries: &[(String, String)]) -> String {
    table([kind, "Description"], entries.iter().map(|(name, text)| [code(name), describe(text)]))
}

fn command_table(parent: &str, entries: &[(String, String)]) -> String {
    let rows = entries.iter().map(|(name, text)| {
        let path = format!("{parent} {name}");
        let (summary, _) = split_aliases(text);
        [
            format!("[`{}`](#solder-{})", path.trim(), path.trim().replace(' ', "-")),
            describe(summary),
        ]
    });
    table(["Command", "Description"], rows)
}

/// Splits a line of a command list, such as `Delete a user [aliases: remove, rm]`, into the summary
/// and the aliases.
fn split_aliases(text: &str) -> (&str, Vec<&str>) {
    let Some((summary, note)) = text.split_once(" [alias") else { return (text, Vec::new()) };
    let (_, aliases) = note.trim_end_matches(']').split_once(": ").expect("a list of aliases");
    (summary, aliases.split(", ").collect())
}

struct CommandPage {
    blocks: Vec<String>,
    client_flags: Vec<(String, String)>,
}

impl CommandPage {
    fn add_all(&mut self, parent: &str, entries: &[(String, String)]) {
        for (name, text) in entries {
            let path = |name: &str| format!("{parent} {name}").trim().to_owned();
            let aliases =
                split_aliases(text).1.into_iter().map(|alias| format!("solder {}", path(alias)));
            self.add(&path(name), &aliases.collect::<Vec<_>>());
        }
    }

    fn add(&mut self, path: &str, aliases: &[String]) {
        let help = Help::of(path);
        self.blocks
            .push(format!("{} `solder {path}`", if path.contains(' ') { "###" } else { "##" }));
        self.blocks.extend(paragraphs(&help.description));
        self.blocks.push(fenced(&help.usage));
        if !aliases.is_empty() {
            let label = if aliases.len() == 1 { "Alias" } else { "Aliases" };
            self.blocks.push(format!("{label}: {}", code_list(aliases)));
        }
        let is_settings =
            |section: &&Section| settings().any(|(_, spec)| spec.group == section.title);
        let (groups, sections): (Vec<_>, Vec<_>) = help.sections.iter().partition(is_settings);
        if !groups.is_empty() {
            self.blocks
                .push("This command accepts every [setting](settings.md) as a flag.".to_owned());
        }
        self.blocks.extend(paragraphs(&help.notes));
        let mut subcommands = Vec::new();
        for section in sections {
            let entries = section.entries();
            let is_client_flag =
                |(name, _): &(String, _)| self.client_flags.iter().any(|(other, _)| other == name);
            match section.title.as_str() {
                "Commands" => {
                    self.blocks.push(command_table(path, &entries));
                    subcommands = entries;
                }
                "Arguments" => self.blocks.push(flag_table("Argument", &entries)),
                _ if entries.iter().all(is_client_flag) => {}
                "Options" => self.blocks.push(flag_table("Flag", &entries)),
                title if section.has_flags() => self.blocks.push(flag_table(title, &entries)),
                title => self.blocks.extend([format!("{title}:"), fenced(&section.lines)]),
            }
        }
        if !subcommands.is_empty() {
            self.add_all(path, &subcommands);
        }
    }
}

fn error_code_table() -> String {
    let codes = solder_cli::error_codes().into_iter();
    table(["Code", "Meaning"], codes.map(|(name, meaning)| [code(&name), sentence(&meaning)]))
}

#[test]
fn the_command_reference_is_current() {
    let help = Help::of("");
    let (flags, groups): (Vec<_>, Vec<_>) =
        help.sections.iter().partition(|section| section.has_flags());
    let mut page = CommandPage {
        blocks: vec![
            "# Command reference".to_owned(),
            "This page has the help of every command, which `solder COMMAND --help` also prints. For the rules \
             that all client commands share, see [The command line](../use/keys.md#the-command-line)."
                .to_owned(),
        ],
        client_flags: flags.iter().flat_map(|section| section.entries()).collect(),
    };
    for group in &groups {
        page.blocks.extend([format!("**{}**", group.title), command_table("", &group.entries())]);
    }
    page.blocks.extend([
        "## Client options".to_owned(),
        "Every command that connects to a server accepts these flags.".to_owned(),
        flag_table("Flag", &page.client_flags),
        "## Error codes".to_owned(),
        "With `-w json`, a command that fails prints one of these codes to standard error."
            .to_owned(),
        error_code_table(),
    ]);
    page.add_all("", &groups.iter().flat_map(|group| group.entries()).collect::<Vec<_>>());

    // clap writes one man page for each command, including a command that the grouped help has left
    // out.
    let manuals = tempfile::tempdir().expect("a directory");
    let status = Command::new(env!("CARGO_BIN_EXE_solder")).arg("man").arg(manuals.path()).status();
    assert!(status.expect("solder runs").success());
    let headings =
        page.blocks.iter().filter(|block| block.starts_with('#') && block.contains("`solder "));
    assert_eq!(headings.count() + 1, files(manuals.path(), ".1").len(), "the page lacks a command");

    check_page("commands", "the help texts in src/cli", &page.blocks);
}

// Settings

fn settings() -> impl Iterator<Item = (&'static Key, &'static KeySpec)> {
    KEYS.iter().filter_map(|key| match &key.handling {
        Handling::Supported(spec) => Some((key, spec)),
        _ => None,
    })
}

/// Groups values by key, in order of first appearance.
fn grouped<K: PartialEq, V>(pairs: impl IntoIterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.iter_mut().find(|(other, _)| *other == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}

fn setting_row(key: &Key, spec: &KeySpec) -> [String; 3] {
    let Key { name, alias, switch, .. } = key;
    let flag = if *switch { format!("--{name}") } else { format!("--{name} {}", spec.value_name) };
    let names = [code(&flag), code(&Key::env_name(name)), code(name)].join("<br>");
    // The help text describes a default that depends on the machine or on other settings.
    let (help, default) = match spec.help.split_once("; default: ") {
        Some((help, default)) if spec.default.is_empty() => (help, markdown(default)),
        _ => (spec.help, code(spec.default)),
    };
    let profile = if spec.in_profiles { " (profile)" } else { "" };
    let alias = alias.map(|alias| format!(" Alias: `{alias}`.")).unwrap_or_default();
    [names, format!("{default}{profile}"), sentence(&markdown(help)) + &alias]
}

#[test]
fn the_settings_reference_is_current() {
    let mut blocks = vec![
        "# Settings reference".to_owned(),
        "These are the settings of `solder serve`. The first column has each setting's flag, environment variable \
         and config file key. [Configuration](../operate/configuration.md) explains their precedence and the formats of values. The \
         config file also has tables for [devices](../use/devices.md#settings) and [services](../use/services.md)."
            .to_owned(),
        "A [board profile](../operate/configuration.md#board-profiles) can change the defaults that are marked \"(profile)\". A \
         flag without a value is a Boolean: `--no-mdns` turns it on, and `--no-mdns=false` turns it off."
            .to_owned(),
    ];
    for (group, rows) in grouped(settings().map(|(key, spec)| (spec.group, setting_row(key, spec))))
    {
        blocks.extend([format!("## {group}"), table(["Setting", "Default", "Description"], rows)]);
    }
    let (mut ignored, mut rejected) = (Vec::new(), Vec::new());
    for key in KEYS {
        let flag = format!("--{}", key.name);
        match key.handling {
            Handling::Supported(_) => {}
            Handling::Ignored(reason) => ignored.push((reason, flag)),
            Handling::Rejected { unless, because } => rejected.push(((because, unless), flag)),
        }
    }
    let reason = |text: &str| sentence(&markdown(&(text[..1].to_uppercase() + &text[1..])));
    let ignored =
        grouped(ignored).into_iter().map(|(text, flags)| [code_list(flags), reason(text)]);
    let rejected = grouped(rejected).into_iter().map(|((text, harmless), flags)| {
        let harmless = harmless.iter().map(|value| if value.is_empty() { "\"\"" } else { *value });
        [code_list(flags), code_list(harmless), reason(text)]
    });
    blocks.extend([
        "## Ignored etcd settings".to_owned(),
        "Solder accepts these settings, so that a configuration for etcd works. It ignores them and logs a warning."
            .to_owned(),
        table(["Flags", "Reason"], ignored),
        "## Rejected etcd settings".to_owned(),
        "Solder does not start if one of these settings has a value other than the accepted values.".to_owned(),
        table(["Flags", "Accepted values", "Reason"], rejected),
    ]);
    check_page("settings", "src/config/keys.rs", &blocks);
}

// Condition codes

/// The first sentence of a code's entry in the troubleshooting guide, with its links adjusted for
/// docs/reference/.
fn meaning(guide: &str, code: &str) -> String {
    let (_, entry) = (guide.split_once(&format!("### `{code}`\n\n")))
        .unwrap_or_else(|| panic!("docs/operate/troubleshooting.md has no entry for {code}"));
    let paragraph = entry.split("\n\n").next().unwrap_or_default().replace('\n', " ");
    let first = sentence(paragraph.split(". ").next().unwrap_or_default());
    first
        .replace("](#", "](troubleshooting.md#")
        .replace("](", "](../operate/")
        .replace("../operate/../", "../")
}

#[test]
fn the_condition_reference_is_current() {
    let guide = read(&root().join("docs/operate/troubleshooting.md"));
    let codes: BTreeMap<&str, &str> = conditions::ALL.iter().copied().collect();
    let rows = codes.iter().map(|(code, severity)| {
        [
            format!("[`{code}`](../operate/troubleshooting.md#{code})"),
            (*severity).to_owned(),
            meaning(&guide, code),
        ]
    });
    let blocks = [
        "# Condition codes".to_owned(),
        "A condition is a problem or state that `solder status` reports. Its code is stable, so scripts and alerts \
         can rely on it. Each code links to its fix in [Troubleshooting](../operate/troubleshooting.md). \
         [Monitoring](../operate/monitoring.md#check-the-status) explains the severities."
            .to_owned(),
        table(["Code", "Severity", "Meaning"], rows),
    ];
    check_page(
        "conditions",
        "src/client/rpc/conditions.rs and docs/operate/troubleshooting.md",
        &blocks,
    );
}

// Metrics

/// The sections of the page: a prefix of metric names, a title and an introduction. The first match
/// counts.
const METRIC_GROUPS: [(&str, &str, &str); 6] = [
    (
        "solder_device_",
        "Devices",
        "A board with [devices](../use/devices.md#states) exports these metrics for its own devices.",
    ),
    (
        "solder_cluster_",
        "Cluster status",
        "These metrics show what `solder status` shows. Every voter exports them for the whole cluster, so remove the \
         duplicates with `max without (instance)`. A client gets only the subjects that it may read. Each metric has at \
         most 1000 series, problems first, and a label has at most 200 characters. The counts include all subjects.",
    ),
    (
        "solder_",
        "Solder",
        "A metric is absent while its value is unknown. For example, the [wear forecast](../operate/storage.md#wear) needs \
         `--card-endurance` and a day of measurements.",
    ),
    (
        "etcd_",
        "etcd",
        "These metrics have etcd's names and meanings, so dashboards for etcd work. A board without peers omits the \
         metrics about peers, and a peer has round-trip times only after the board has contacted it. \
         `etcd_server_learner_promote_failures` appears after the first failure.",
    ),
    (
        "grpc_server_",
        "Requests",
        "These metrics count the calls of etcd's API, over both gRPC and HTTP. The methods of the KV, Lease and Watch \
         services have all their series from the start. Until its first call, any other method has no histogram, and no \
         code but `OK`.",
    ),
    ("process_", "Process", "These are Prometheus's standard process metrics."),
];

/// The labels of each metric that has any. The server formats them at run time, so
/// `labels_match_a_running_cluster` verifies this table.
const LABELS: [(&str, &[&str]); 32] = [
    ("etcd_cluster_version", &["cluster_version"]),
    ("etcd_network_active_peers", &["Local", "Remote"]),
    ("etcd_network_peer_received_bytes_total", &["From"]),
    ("etcd_network_peer_received_failures_total", &["From"]),
    ("etcd_network_peer_round_trip_time_seconds", &["To"]),
    ("etcd_network_peer_sent_bytes_total", &["To"]),
    ("etcd_network_peer_sent_failures_total", &["To"]),
    ("etcd_server_id", &["server_id"]),
    ("etcd_server_learner_promote_failures", &["Reason"]),
    ("etcd_server_version", &["server_version"]),
    ("grpc_server_handled_total", &["grpc_code", "grpc_method", "grpc_service", "grpc_type"]),
    ("grpc_server_handling_seconds", &["grpc_method", "grpc_service", "grpc_type"]),
    ("grpc_server_started_total", &["grpc_method", "grpc_service", "grpc_type"]),
    ("solder_board_info", &["arch", "model"]),
    ("solder_build_info", &["version"]),
    ("solder_cluster_board_state", &["board", "id", "role", "state"]),
    ("solder_cluster_boards", &["state"]),
    ("solder_cluster_condition", &["code", "severity", "subject"]),
    ("solder_cluster_conditions", &["severity"]),
    ("solder_cluster_device_state", &["board", "device", "state"]),
    ("solder_cluster_devices", &["state"]),
    ("solder_cluster_service_state", &["board", "id", "service", "state"]),
    ("solder_cluster_services", &["state"]),
    ("solder_cluster_singleton_state", &["board", "state", "unit"]),
    ("solder_cluster_singletons", &["state"]),
    ("solder_condition", &["code", "severity", "subject"]),
    ("solder_device_state", &["board", "device", "unit"]),
    ("solder_device_up", &["board", "device", "unit"]),
    ("solder_device_value", &["board", "device", "unit"]),
    ("solder_member_behind_entries", &["member", "source"]),
    ("solder_member_position_age_seconds", &["member", "source"]),
    ("solder_source", &["source"]),
];

struct Metric {
    kind: &'static str,
    labels: &'static [&'static str],
    help: String,
}

/// Parses a row of `metrics!`, such as `gauge "name" = value, "Help.";`. A plural method writes
/// labels.
fn parse_metric(line: &str) -> Option<(String, Metric)> {
    let (method, rest) = line.trim().split_once(" \"")?;
    let (name, rest) = rest.split_once("\" = ")?;
    let (_, help) = rest.strip_suffix("\";")?.rsplit_once(", \"")?;
    let kinds = ["counter", "gauge", "histogram"];
    let kind = kinds.into_iter().find(|kind| method.trim_end_matches('s').ends_with(kind))?;
    let labels =
        LABELS.iter().find(|(other, _)| *other == name).map_or(&[][..], |(_, labels)| labels);
    assert_eq!(method.ends_with('s'), !labels.is_empty(), "correct the entry for {name} in LABELS");
    Some((name.to_owned(), Metric { kind, labels, help: help.to_owned() }))
}

/// Reads the metrics from the source, because no server exports all of them at once. Fails if the
/// source names or writes a metric anywhere but in a row of `metrics!`.
fn metrics() -> BTreeMap<String, Metric> {
    const METHODS: [&str; 6] = ["gauge", "gauges", "counter", "counters", "histogram", "describe"];
    let mut metrics = BTreeMap::new();
    for (path, text) in sources("src/server") {
        let has_writer = text.contains("MetricsWriter") && !path.ends_with("codec/prometheus.rs");
        for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
            if let Some((name, metric)) = parse_metric(line) {
                assert!(metrics.insert(name, metric).is_none(), "duplicate metric: {line}");
                continue;
            }
            let has_name =
                METRIC_GROUPS.iter().any(|(prefix, ..)| line.contains(&format!("\"{prefix}")));
            // A helper of `metrics!` may pass on the name that it was given.
            let writes = METHODS.iter().any(|method| line.contains(&format!("{method}(")))
                && !line.contains("(name, ")
                && !line.contains("fn ");
            let is_stray = has_name || (has_writer && writes);
            assert!(
                !is_stray,
                "{}: write this as a one-line row of metrics!: {line}",
                path.display()
            );
        }
    }
    metrics
}

#[test]
fn the_metrics_reference_is_current() {
    let mut blocks = vec![
        "# Metrics".to_owned(),
        "Each board serves these metrics at [`/metrics`](http.md#health-version-and-metrics), in the Prometheus \
         text format. A histogram has the usual `_bucket`, `_sum` and `_count` series."
            .to_owned(),
    ];
    let mut metrics = metrics();
    for (prefix, title, introduction) in METRIC_GROUPS {
        let (group, others): (BTreeMap<_, _>, _) =
            metrics.into_iter().partition(|(name, _)| name.starts_with(prefix));
        metrics = others;
        let rows = group.iter().map(|(name, Metric { kind, labels, help })| {
            [code(name), (*kind).to_owned(), code_list(*labels), sentence(&markdown(help))]
        });
        let table = table(["Name", "Type", "Labels", "Description"], rows);
        blocks.extend([format!("## {title}"), introduction.to_owned(), table]);
    }
    assert!(metrics.is_empty(), "no entry of METRIC_GROUPS matches {:?}", metrics.keys());
    check_page("metrics", "the rows of metrics! in src/server", &blocks);
}

/// Compares a response of `/metrics` with the reference, and returns the metrics that have samples
/// with labels.
fn check_scrape(text: &str, metrics: &BTreeMap<String, Metric>) -> BTreeSet<String> {
    let (mut name, mut labelled) = ("", BTreeSet::new());
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            name = rest.split(' ').next().unwrap_or_default();
            let metric = metrics.get(name).unwrap_or_else(|| panic!("the reference lacks {name}"));
            assert_eq!(rest, format!("{name} {}", metric.help));
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            assert_eq!(rest, format!("{name} {}", metrics[name].kind));
        } else {
            let pairs = line.split_once('{').map_or("", |(_, pairs)| pairs).split("\",");
            let labels = pairs.filter_map(|pair| Some(pair.split_once('=')?.0));
            let labels: Vec<&str> = labels.filter(|label| *label != "le").collect();
            assert_eq!(labels, metrics[name].labels, "{line}");
            labelled.extend((!labels.is_empty()).then(|| name.to_owned()));
        }
    }
    labelled
}

#[test]
fn labels_match_a_running_cluster() {
    let mut cluster = Cluster::named(&["hall", "shed"]);
    let config = cluster.scratch.path().join("solder.toml");
    let devices = "gpio = 'simulated'\n[devices.lamp]\nline = 'GPIO17'\ndirection = 'output'\n\
                   [devices.meter]\nline = 'GPIO27'\ncounter = true\n";
    std::fs::write(&config, devices).expect("a writable file");
    cluster.flags.push(format!("--config-file={}", config.display()));
    let mut cluster = cluster.bootstrap();

    // Promoting a voter fails, which the server counts.
    let send = |cluster: &Cluster, member: usize, request: &Request<'_>| {
        Connection::open(cluster.address(member))
            .and_then(|mut connection| connection.call(request))
            .expect("a response")
    };
    let promote = json!({ "ID": cluster.id(0).to_string() }).to_string();
    send(&cluster, 0, &Request::post("/v3/cluster/member/promote", promote.as_bytes()));
    cluster.put(0, "services/web/hall", "127.0.0.1:80");
    cluster.put(0, "singleton/.boards/pump.service/hall", "");

    let metrics = metrics();
    let mut missing: BTreeSet<String> = LABELS.iter().map(|(name, _)| (*name).to_owned()).collect();
    let mut scrape_until_only = |cluster: &Cluster, members: &[usize], remaining: &[&str]| {
        until_ok(TIMEOUT, || {
            for &member in members {
                missing = &missing
                    - &check_scrape(
                        send(cluster, member, &Request::get("/metrics")).text(),
                        &metrics,
                    );
            }
            if missing.iter().all(|name| remaining.contains(&name.as_str())) {
                Ok(())
            } else {
                Err(missing.clone())
            }
        });
    };
    scrape_until_only(&cluster, &[0, 1], &["solder_condition"]);
    // Losing the quorum raises a condition.
    cluster.kill(1);
    scrape_until_only(&cluster, &[0], &[]);
}
