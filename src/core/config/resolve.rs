//! Validates the raw settings and derives the effective ones, following etcd's rules and Solder's
//! for small boards.
//!
//! A value is *explicit* if the user set it by flag, environment variable or config file. Otherwise
//! it comes from the default or from the *profile*, a set of defaults for a kind of board. In
//! general, an explicit value that does not fit is an error, while other values are adjusted.
//!
//! Reading a key through `SettingsReader` also records its value and source in the *report* that
//! `solder check-config` prints. `record_derived` replaces that entry with a computed value.

use std::path::Path;

use solder_base::logging;
use solder_datadir::board;
use solder_program_runner::{Program, alert};

use crate::error::{ConfigError, ConflictError, ValueError};
use crate::raw::RawSettings;
use crate::reader::{SettingsReader, SettingsReport, parse_bool};
use crate::{
    BoardFacts, BoardSettings, ExtensionSettings, Handling, HostInfo, IntegrationSettings,
    ProgramSettings, Settings, Stage, clients, cluster, core_only, endurance, member, peers, store,
    tls, v3_discovery, writers,
};

/// Returns the effective settings, and their sources for `solder check-config`. Stops at the first
/// invalid setting.
pub(crate) fn settings(
    raw: &RawSettings,
    host: &HostInfo,
) -> Result<(Settings, SettingsReport), ConfigError> {
    let mut reader = SettingsReader::new(raw, host);
    let settings = read_settings(&mut reader)?;
    Ok((settings, reader.report))
}

fn read_settings(reader: &mut SettingsReader<'_>) -> Result<Settings, ConfigError> {
    reject_unsupported(reader)?;
    let mut extensions = ExtensionSettings::default();
    read_sections(reader, Stage::First, &BoardFacts::default(), &mut extensions)?;

    let name = member::name(reader)?;
    let discovery = cluster::discovery(reader)?;
    if discovery.is_some() && reader.is_explicit("initial-cluster") {
        return Err(ConflictError::DiscoveryWithInitialCluster.into());
    }
    let v3_discovery = v3_discovery::settings(reader)?;
    let data_dir = member::data_dir(reader, &name)?;

    let clients = clients::settings(reader, &data_dir)?;
    let uses_board_keys = discovery.is_some() || has_board_keys(&data_dir);
    let peers = peers::settings(reader, &name, discovery.as_ref(), uses_board_keys)?;
    if peers.peer_tls.is_some() || uses_board_keys {
        tls::warn_if_peers_exceed(reader, clients.tls_policy.cipher_suites);
    }

    let resources = store::resources(reader)?;
    let facts =
        BoardFacts { name: &name, uses_board_keys, has_profile: reader.raw.profile.is_some() };
    read_sections(reader, Stage::AfterLimits, &facts, &mut extensions)?;

    let cluster = cluster::settings(reader, discovery, v3_discovery)?;
    let store = store::settings(reader, &resources, &data_dir)?;
    let api = clients::api_settings(reader)?;
    let log = log_options(reader)?;
    let board = board_settings(reader)?;
    let on_alert = on_alert(reader)?;
    let integrations = IntegrationSettings { on_alert, command_socket: reader.command_socket()? };
    reader.warnings.extend(writers::warnings(reader.raw));
    read_sections(reader, Stage::Last, &facts, &mut extensions)?;

    Ok(Settings {
        dialect: reader.raw.dialect,
        name,
        is_default_name: !reader.is_explicit("name"),
        is_service: reader.host.is_service(),
        data_dir,
        clients,
        peers,
        cluster,
        store,
        api,
        resources,
        log,
        board,
        integrations,
        sections: reader.raw.sections,
        extensions,
        // This field comes last, because reading the others can add warnings.
        warnings: reader.warnings.iter().map(|warning| logging::hide_secrets(warning)).collect(),
    })
}

fn read_sections(
    reader: &mut SettingsReader<'_>,
    stage: Stage,
    facts: &BoardFacts<'_>,
    extensions: &mut ExtensionSettings,
) -> Result<(), ConfigError> {
    for section in reader.raw.sections.in_stage(stage) {
        section.read(reader, facts, extensions)?;
    }
    Ok(())
}

/// Like `settings`, but resolves only what is needed to run the configured external programs and to
/// drive the devices' outputs.
pub(crate) fn program_settings(
    raw: &RawSettings,
    host: &HostInfo,
) -> Result<ProgramSettings, ConfigError> {
    let reader = &mut SettingsReader::new(raw, host);
    let name = member::name(reader)?;
    let data_dir = member::data_dir(reader, &name)?;
    let uses_board_keys = reader.is_explicit("discovery") || has_board_keys(&data_dir);
    let facts = BoardFacts { name: &name, uses_board_keys, has_profile: false };

    let mut extensions = ExtensionSettings::default();
    for section in raw.sections.in_stage(Stage::AfterLimits) {
        section.read_for_programs(reader, &facts, &mut extensions)?;
    }
    let on_alert = on_alert(reader)?;
    for section in raw.sections.in_stage(Stage::Last) {
        section.read_for_programs(reader, &facts, &mut extensions)?;
    }

    let command_socket = reader.command_socket()?;
    Ok(ProgramSettings { name, data_dir, on_alert, command_socket, extensions })
}

/// A board keeps its keys once it has joined by URL or invited others, even without the URL.
fn has_board_keys(data_dir: &Path) -> bool {
    board::tls_dir(data_dir).exists()
}

fn on_alert(reader: &mut SettingsReader<'_>) -> Result<Option<Program>, ConfigError> {
    core_only::check_alerts(reader)?;
    reader.optional("on-alert", |text| Program::parse(text, alert::TIME_LIMIT))
}

/// Refuses all settings that Solder does not support, and warns about each that it does not need.
fn reject_unsupported(reader: &mut SettingsReader<'_>) -> Result<(), ConfigError> {
    let mut errors = Vec::new();
    for (key, value) in reader.raw.explicit_values() {
        let (Handling::Ignored { unless, because } | Handling::Rejected { unless, because }) =
            key.handling
        else {
            continue;
        };

        // A boolean has several spellings, but `unless` lists only `false`.
        let text = if key.switch && !unless.is_empty() {
            reader.parse(key.name, parse_bool)?.to_string()
        } else {
            value.text.clone()
        };
        if unless.iter().any(|word| word.eq_ignore_ascii_case(&text)) {
            continue;
        }

        if matches!(key.handling, Handling::Rejected { .. }) {
            errors.push(reader.error(key.name, ValueError::Unsupported { because }));
        } else {
            let location = reader.location(key.name);
            reader.warnings.push(format!("{location} is ignored: {because}"));
        }
    }

    match errors.len() {
        0 => Ok(()),
        1 => Err(errors.remove(0)),
        _ => Err(ConfigError::Several(errors)),
    }
}

fn log_options(reader: &mut SettingsReader<'_>) -> Result<logging::Options, ConfigError> {
    let level = reader.choice("log-level", &logging::LEVELS)?;
    let format = reader.choice("log-format", &logging::Format::NAMES)?;
    Ok(logging::Options { level, format })
}

fn board_settings(reader: &mut SettingsReader<'_>) -> Result<BoardSettings, ConfigError> {
    Ok(BoardSettings {
        profile: profile_name(reader),
        is_explicit: reader.is_explicit("board"),
        card_endurance_bytes: endurance::settings(reader)?,
    })
}

/// Returns the name of the board profile, and records in the report which profile `auto` has
/// selected.
fn profile_name(reader: &mut SettingsReader<'_>) -> Option<String> {
    let requested = reader.text("board");
    let selected = reader.raw.profile.as_ref().map(|profile| profile.name.clone());

    if requested == "auto" {
        let origin = format!("auto, {}", reader.source("board"));
        reader.record_derived("board", selected.as_deref().unwrap_or("none"), origin);
    }
    selected
}
