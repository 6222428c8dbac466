//! Resolves how this board founds or joins a cluster, and how that cluster manages its members.

use std::time::Duration;

use solder_base::input;
use solder_base::secret::SecretUrl;
use solder_base::types::limits;
use solder_datadir::board::AutopilotOptions;
use solder_join::{JoinUrl, V3Discovery};
use solder_peer::token_label;

use crate::error::{ConfigError, ValueError};
use crate::member::validate_name;
use crate::reader::SettingsReader;
use crate::{ClusterSettings, HostInfo, Origin, variables};

pub(crate) fn settings(
    reader: &mut SettingsReader<'_>,
    discovery: Option<JoinUrl>,
    v3_discovery: Option<V3Discovery>,
) -> Result<ClusterSettings, ConfigError> {
    let joins_existing =
        reader.choice("initial-cluster-state", &[("new", false), ("existing", true)])?;
    let replaces = reader.optional("replace", validate_name)?;
    let Roles { autopilot, starts_with_autopilot, learners_max } = roles(reader)?;

    // A config file or environment variable will still set this at the next start. Its location is
    // kept for a warning.
    let force_new_cluster = reader.parse_bool("force-new-cluster")?;
    let location = reader.location("force-new-cluster");
    let is_flag = matches!(location.origin, Origin::Flag { .. });
    let force_new_cluster_source =
        if force_new_cluster && !is_flag { Some(location) } else { None };

    let mut cluster_token = reader.text("initial-cluster-token");
    if let Some(V3Discovery { token, .. }) = &v3_discovery {
        cluster_token.clone_from(token);
        reader.record_derived("initial-cluster-token", token.as_str(), "discovery-token");
    }

    Ok(ClusterSettings {
        discovery,
        v3_discovery,
        joins_existing,
        replaces,
        autopilot,
        starts_with_autopilot,
        learners_max,
        force_new_cluster,
        force_new_cluster_source,
        cluster_token,
        strict_reconfig_check: reader.parse_bool("strict-reconfig-check")?,
        mdns_enabled: !reader.parse_bool("no-mdns")?,
        dropped_variables: variables::dropped(reader.raw, reader.host),
    })
}

/// Parses `--discovery`, which is a join URL or the name of a file that contains the URL.
pub(crate) fn discovery(reader: &mut SettingsReader<'_>) -> Result<Option<JoinUrl>, ConfigError> {
    let text = reader.text("discovery");
    if text.is_empty() {
        return Ok(None);
    }

    let from_file = if JoinUrl::looks_like_url(&text) {
        None
    } else {
        reader.parse("discovery", |name| discovery_file(reader.host, name))?
    };
    let text = input::clean_url(&from_file.unwrap_or(text));

    let url = JoinUrl::parse(&text).map_err(|error| reader.error("discovery", error))?;

    let mut shown = SecretUrl::from(text).without_query();
    if url.token_is_secret {
        shown = shown.to_ascii_lowercase().replace(&url.token, &token_label(&url.token));
    }
    reader.record("discovery", shown);
    Ok(Some(url))
}

/// Reads the URL from the file `name`, if it exists. Using a file keeps the secret out of the
/// process list.
fn discovery_file(host: &HostInfo, name: &str) -> Result<Option<String>, ValueError> {
    let path = host.resolve_path(name)?;
    if !path.is_file() {
        // The user meant a URL, so let the URL parser report what is wrong with it.
        if name.contains("://") {
            return Ok(None);
        }
        return Err(ValueError::NotUrlOrFile { text: name.into() });
    }

    let content = input::read_settings_file(&path)
        .map_err(|source| ValueError::ReadUrlFile { path: path.clone(), source })?;
    let url = input::decode_text(&content)
        .map_err(|source| ValueError::DecodeUrlFile { path: path.clone(), source })?;
    if input::clean_url(&url).is_empty() {
        return Err(ValueError::EmptyUrlFile { path });
    }
    Ok(Some(url))
}

/// How the cluster chooses its voters, and how many learners it allows.
struct Roles {
    autopilot: AutopilotOptions,
    starts_with_autopilot: bool,
    learners_max: usize,
}

/// Autopilot lets the cluster choose its own voters. It is on from the start if --voters is
/// above 0. The learner limit is --max-learners if that is explicit or --voters is 0, and otherwise
/// autopilot's default.
fn roles(reader: &mut SettingsReader<'_>) -> Result<Roles, ConfigError> {
    const LEARNERS: &str = "max-learners";
    let voters = reader.number("voters", 0..=limits::VOTERS_MAX.into())? as u32;
    let learners = reader.number(LEARNERS, 1..=limits::LEARNERS_MAX.into())? as u32;
    let replace_after = replace_after(reader)?;

    let starts_with_autopilot = voters > 0;
    let has_explicit_learners = reader.is_explicit(LEARNERS);
    let default = AutopilotOptions::default();
    let autopilot = AutopilotOptions {
        voters_max: if starts_with_autopilot { voters } else { default.voters_max },
        replace_after_s: replace_after.as_secs() as u32,
        learners_max: if has_explicit_learners { learners } else { default.learners_max },
    };

    // etcd's default of one learner suits manual promotion. Autopilot needs two learners at first,
    // and all learners may stay in the cluster.
    let learners_max = if starts_with_autopilot && !has_explicit_learners {
        reader.record_derived(LEARNERS, i64::from(autopilot.learners_max), "--voters");
        autopilot.learners_max
    } else {
        learners
    };

    Ok(Roles { autopilot, starts_with_autopilot, learners_max: learners_max as usize })
}

/// Returns how long autopilot waits before it replaces an unreachable voter.
fn replace_after(reader: &mut SettingsReader<'_>) -> Result<Duration, ConfigError> {
    const KEY: &str = "replace-after";
    let min = Duration::from_secs(limits::REPLACE_AFTER_S_MIN.into());
    let max = Duration::from_secs(limits::REPLACE_AFTER_S_MAX.into());

    let duration = reader.duration(KEY, min)?;
    if duration > max {
        return Err(reader.error(KEY, ValueError::ReplaceAfterTooLong));
    }
    Ok(duration)
}
