//! Generates `docs/reference/settings.md` from the keys of the core and the extensions. The test
//! fails if the page differs, and `UPDATE_GOLDENFILES=1` rewrites it.
//!
//! Each `Key` is a setting that Solder supports, or a setting of etcd that Solder ignores or
//! rejects.

use solder_config::{Handling, Key, KeySpec};

use super::assert_page_is_current;
use super::markdown::{code, code_list, plain_text_to_markdown, table, with_full_stop};
use crate::config::sections;

const INTRODUCTION: &str = "These are the settings of `solder serve`. The first column has each \
    setting's flag, environment variable and config file key. \
    [Configuration](../operate/configuration.md) explains their precedence, and \
    [Configuration formats](configuration.md) their values. The config file also has tables for \
    [devices](../use/devices.md#settings) and \
    [services](../use/services.md).\n\n\
    A [board profile](../operate/configuration.md#board-profiles) can change the defaults that are \
    marked \"(profile)\". A flag without a value is a Boolean: `--no-mdns` turns it on, and \
    `--no-mdns=false` turns it off.";

const IGNORED_INTRODUCTION: &str = "Solder accepts these settings, so that a configuration for \
    etcd works. It ignores them and logs a warning.";

const REJECTED_INTRODUCTION: &str = "Solder does not start if one of these settings has a value \
    other than the accepted values.";

#[test]
fn settings_page_is_up_to_date() {
    let mut blocks = vec!["# Settings reference".to_owned(), INTRODUCTION.to_owned()];

    let rows = supported_settings().map(|(key, spec)| (spec.group, setting_row(key, spec)));
    for (group, rows) in group_by_key(rows) {
        blocks.push(format!("## {group}"));
        blocks.push(table(["Setting", "Default", "Description"], rows));
    }

    blocks.extend([
        "## Ignored etcd settings".to_owned(),
        IGNORED_INTRODUCTION.to_owned(),
        ignored_table(),
        "## Rejected etcd settings".to_owned(),
        REJECTED_INTRODUCTION.to_owned(),
        rejected_table(),
    ]);
    assert_page_is_current("settings", "src/core/config/keys.rs", &blocks);
}

/// Returns whether a section of `--help` with this title lists settings.
pub(super) fn is_settings_group(title: &str) -> bool {
    supported_settings().any(|(_, spec)| spec.group == title)
}

fn supported_settings() -> impl Iterator<Item = (&'static Key, &'static KeySpec)> {
    sections().keys().into_iter().filter_map(|key| match &key.handling {
        Handling::Supported(spec) => Some((key, spec)),
        _ => None,
    })
}

fn setting_row(key: &Key, spec: &KeySpec) -> [String; 3] {
    let (help, default) = help_and_default(spec);
    let profile_note = if spec.in_profiles { " (profile)" } else { "" };

    let mut description = with_full_stop(&plain_text_to_markdown(help));
    if let Some(alias) = key.alias {
        description += &format!(" Alias: `{alias}`.");
    }
    [names_cell(key, spec), format!("{default}{profile_note}"), description]
}

/// Lists the flag, the environment variable and the config file key of a setting.
fn names_cell(key: &Key, spec: &KeySpec) -> String {
    let name = key.name;
    let takes_value = !key.switch;
    let flag =
        if takes_value { format!("--{name} {}", spec.value_name) } else { format!("--{name}") };
    [code(&flag), code(&Key::env_name(name)), code(name)].join("<br>")
}

/// If a default depends on the machine or on other settings, the end of the help text describes it.
fn help_and_default(spec: &KeySpec) -> (&str, String) {
    match spec.help.split_once("; default: ") {
        Some((help, default)) if spec.default.is_empty() => (help, plain_text_to_markdown(default)),
        _ => (spec.help, code(spec.default)),
    }
}

/// Settings that are ignored for the same reason share a row.
fn ignored_table() -> String {
    let mut flags_by_reason = Vec::new();
    for key in sections().keys() {
        if let Handling::Ignored { because: reason, .. } = key.handling {
            flags_by_reason.push((reason, format!("--{}", key.name)));
        }
    }

    let mut rows = Vec::new();
    for (reason, flags) in group_by_key(flags_by_reason) {
        rows.push([code_list(flags), format_reason(reason)]);
    }
    table(["Flags", "Reason"], rows)
}

/// Settings with the same reason and the same accepted values share a row.
fn rejected_table() -> String {
    let mut flags_by_rule = Vec::new();
    for key in sections().keys() {
        if let Handling::Rejected { unless, because } = key.handling {
            flags_by_rule.push(((because, unless), format!("--{}", key.name)));
        }
    }

    let mut rows = Vec::new();
    for ((reason, accepted), flags) in group_by_key(flags_by_rule) {
        let accepted = accepted.iter().map(|value| if value.is_empty() { "\"\"" } else { *value });
        rows.push([code_list(flags), code_list(accepted), format_reason(reason)]);
    }
    table(["Flags", "Accepted values", "Reason"], rows)
}

fn format_reason(reason: &str) -> String {
    let capitalized = reason[..1].to_uppercase() + &reason[1..];
    with_full_stop(&plain_text_to_markdown(&capitalized))
}

/// Groups values by key, in order of first appearance.
fn group_by_key<K: PartialEq, V>(pairs: impl IntoIterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.iter_mut().find(|(other, _)| *other == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}
