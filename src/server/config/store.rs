//! Resolves the size and history of the store, and the board's resource limits.

use std::path::Path;
use std::time::Duration;

use solder_base::input::{self, write_duration};
use solder_core::wal;
use solder_node::board::AutoCompaction;

use super::error::{ConfigError, ValueError};
use super::quota::{QUOTA_DEFAULT_BYTES, default_quota_bytes, map_bytes_max};
use super::reader::SettingsReader;
use super::{Origin, ResourceLimits, StoreSettings};

pub(super) fn settings(
    reader: &mut SettingsReader<'_>,
    resources: &ResourceLimits,
    data_dir: &Path,
) -> Result<StoreSettings, ConfigError> {
    Ok(StoreSettings {
        quota_bytes: quota(reader, resources.db_map_bytes_max, data_dir)?,
        auto_compaction: auto_compaction(reader)?,
        is_retention_explicit: reader.is_explicit("auto-compaction-retention"),
    })
}

pub(super) fn resources(reader: &mut SettingsReader<'_>) -> Result<ResourceLimits, ConfigError> {
    const PENDING_BYTES_MAX: i64 = 1 << 30;
    let pending = reader.bytes("pending-bytes-max", 256 << 10..=PENDING_BYTES_MAX)?;
    let segment = reader.bytes(
        "wal-segment-bytes",
        i64::from(wal::Options::SEGMENT_BYTES_MIN)..=i64::from(64_u32 << 20),
    )?;
    if segment % 4096 != 0 {
        return Err(
            reader.error("wal-segment-bytes", ValueError::UnalignedSegment { bytes: segment })
        );
    }
    Ok(ResourceLimits {
        pending_bytes_max: pending as u64,
        flush_interval: reader.duration("flush-interval", Duration::from_millis(10))?,
        flush_pages_max: reader.number("flush-pages-max", 64..=1 << 20)? as u32,
        wal_segment_bytes: segment as u32,
        db_map_bytes_max: map_bytes(reader)?,
        connections_max: reader.number("max-connections", 1..=1 << 20)? as usize,
    })
}

/// Returns the size of the database's memory map, which the word size limits. A default or profile
/// value is raised to twice an explicit quota, and capped at that limit. A value that the user set
/// is rejected if it is too large.
fn map_bytes(reader: &mut SettingsReader<'_>) -> Result<u64, ConfigError> {
    const KEY: &str = "db-map-bytes";
    let word_bits = reader.host.word_bits;
    let max = map_bytes_max(word_bits);
    let requested = reader.bytes(KEY, 32 << 20..=i64::MAX)? as u64;
    if reader.is_explicit(KEY) {
        if requested > max {
            return Err(reader.error(KEY, ValueError::MapTooLarge { bytes: requested, max }));
        }
        return Ok(requested);
    }
    let mut bytes = requested;
    if reader.is_explicit("quota-backend-bytes") {
        let quota = reader.bytes("quota-backend-bytes", i64::MIN..=i64::MAX)?;
        bytes = bytes.max(u64::try_from(quota).unwrap_or(0).saturating_mul(2));
        if bytes > requested {
            reader.record_derived(KEY, bytes.min(max) as i64, "twice the quota");
        }
    }
    if bytes > max {
        reader.record_derived(KEY, max as i64, format!("maximum on {word_bits}-bit systems"));
    }
    Ok(bytes.min(max))
}

/// Returns the database size at which writes are rejected. A negative setting means no quota.
///
/// An explicit positive value may be at most half of the memory map. Otherwise the quota is the
/// profile's value or etcd's default, lowered to fit the map and, with a profile, the disk.
fn quota(
    reader: &mut SettingsReader<'_>,
    map_bytes: u64,
    data_dir: &Path,
) -> Result<Option<u64>, ConfigError> {
    const KEY: &str = "quota-backend-bytes";
    let requested = reader.bytes(KEY, i64::MIN..=i64::MAX)?;
    let half = map_bytes / 2;
    let Ok(requested) = u64::try_from(requested) else { return Ok(None) };
    if requested > 0 && reader.is_explicit(KEY) {
        if requested > half {
            return Err(
                reader.error(KEY, ValueError::QuotaTooLarge { bytes: requested, max: half })
            );
        }
        return Ok(Some(requested));
    }
    // An explicit 0 selects etcd's default and overrides the profile.
    let profile = matches!(reader.source(KEY), Origin::Profile { .. }).then_some(requested);
    let bytes = default_quota_bytes(profile, map_bytes, (reader.host.disk_space)(data_dir));
    // For the report, work out which of the limits has determined the value.
    let origin = match bytes {
        _ if Some(bytes) == profile => reader.source(KEY).to_string(),
        QUOTA_DEFAULT_BYTES if profile.is_none() => "default".into(),
        _ if bytes == half => "half of db-map-bytes".into(),
        _ => "half of the free disk space".into(),
    };
    reader.record_derived(KEY, bytes as i64, origin);
    Ok(Some(bytes))
}

fn auto_compaction(reader: &mut SettingsReader<'_>) -> Result<Option<AutoCompaction>, ConfigError> {
    const KEY: &str = "auto-compaction-retention";
    let is_periodic =
        reader.choice("auto-compaction-mode", &[("periodic", true), ("revision", false)])?;
    if reader.text(KEY).is_empty() {
        return Ok(None);
    }
    if !is_periodic {
        let count = reader.parse(KEY, |text| {
            input::parse_integer(text, 0..=i64::MAX).map_err(ValueError::InvalidRevisions)
        })?;
        return Ok(Some(count).filter(|count| *count > 0).map(AutoCompaction::Revisions));
    }
    // As in etcd, a number without a unit is in hours.
    let duration = reader.parse(KEY, |text| input::parse_duration(text, input::HOUR))?;
    if duration.is_zero() {
        return Ok(None);
    }
    reader.record(KEY, write_duration(duration));
    Ok(Some(AutoCompaction::Periodic(duration)))
}
