//! Resolves how this board founds or joins a cluster, and how that cluster manages its members.

use std::time::Duration;

use solder_base::input;
use solder_base::types::limits;
use solder_node::board::AutopilotOptions;
use solder_node::join::JoinUrl;

use super::error::{ConfigError, ValueError};
use super::member::validate_name;
use super::reader::SettingsReader;
use super::{ClusterSettings, HostInfo, Origin};

pub(super) fn settings(
    reader: &mut SettingsReader<'_>,
    discovery: Option<JoinUrl>,
) -> Result<ClusterSettings, ConfigError> {
    let joins_existing =
        reader.choice("initial-cluster-state", &[("new", false), ("existing", true)])?;
    let replaces = reader.optional("replace", validate_name)?;
    let Roles { autopilot, starts_with_autopilot, learners_max } = roles(reader)?;

    let force_new_cluster = reader.parse_bool("force-new-cluster")?;
    let force_new_cluster_source = match reader.source("force-new-cluster") {
        Origin::Flag { .. } => None,
        _ => force_new_cluster.then(|| reader.location("force-new-cluster")),
    };

    Ok(ClusterSettings {
        discovery,
        joins_existing,
        replaces,
        autopilot,
        starts_with_autopilot,
        learners_max,
        force_new_cluster,
        force_new_cluster_source,
        cluster_token: reader.text("initial-cluster-token"),
        strict_reconfig_check: reader.parse_bool("strict-reconfig-check")?,
    })
}

pub(super) fn discovery(reader: &mut SettingsReader<'_>) -> Result<Option<JoinUrl>, ConfigError> {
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
    // Reports must not show the secret.
    reader.record("discovery", text.split('#').next().unwrap_or_default());
    JoinUrl::parse(&text).map(Some).map_err(|error| reader.error("discovery", error))
}

/// Reads the URL from the file `name`, if it exists. Using a file keeps the secret out of the
/// process list.
fn discovery_file(host: &HostInfo, name: &str) -> Result<Option<String>, ValueError> {
    let path = host.resolve_path(name)?;
    if !path.is_file() {
        if name.contains("://") {
            return Ok(None);
        }
        let without_secret = name.split('#').next().unwrap_or_default();
        return Err(ValueError::NotUrlOrFile { text: without_secret.into() });
    }

    let content = std::fs::read(&path)
        .map_err(|source| ValueError::ReadUrlFile { path: path.clone(), source })?;
    let url = input::decode_text(&content)
        .map_err(|source| ValueError::DecodeUrlFile { path, source })?;
    Ok(Some(url))
}

/// How the cluster assigns roles. The fields are those of [`ClusterSettings`].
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
    let replace_after = reader
        .duration("replace-after", Duration::from_secs(limits::REPLACE_AFTER_S_MIN.into()))?;
    if replace_after > Duration::from_secs(limits::REPLACE_AFTER_S_MAX.into()) {
        return Err(reader.error("replace-after", ValueError::ReplaceAfterTooLong));
    }
    let default = AutopilotOptions::default();
    let is_explicit = reader.is_explicit(LEARNERS);
    let autopilot = AutopilotOptions {
        voters_max: if voters == 0 { default.voters_max } else { voters },
        replace_after_s: replace_after.as_secs() as u32,
        learners_max: if is_explicit { learners } else { default.learners_max },
    };
    // etcd's default of one learner suits manual promotion. Autopilot needs two learners at first,
    // and all learners may stay in the cluster.
    let learners_max = if is_explicit || voters == 0 {
        learners
    } else {
        reader.record_derived(LEARNERS, i64::from(autopilot.learners_max), "--voters");
        autopilot.learners_max
    };

    Ok(Roles { autopilot, starts_with_autopilot: voters > 0, learners_max: learners_max as usize })
}
