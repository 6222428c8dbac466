//! Resolves the size and history of the store, and the board's resource limits.
//!
//! A *profile* is a set of default settings for one kind of board. A value is *explicit* if the
//! user has set it. The `record` calls feed the report that `solder check-config` prints.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use solder_base::input::{self, write_duration};
use solder_engine::options::AutoCompaction;
use solder_wal as wal;

use crate::error::{ConfigError, ValueError};
use crate::quota::{QUOTA_DEFAULT_BYTES, default_quota_bytes, map_bytes_max};
use crate::reader::SettingsReader;
use crate::{Origin, ResourceLimits, StoreSettings};

const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;
const GIB: i64 = 1 << 30;

// The values that the resource limits accept.
const PENDING_BYTES: RangeInclusive<i64> = 256 * KIB..=GIB;
const SEGMENT_BYTES: RangeInclusive<i64> = wal::Options::SEGMENT_BYTES_MIN as i64..=64 * MIB;
const MAP_BYTES: RangeInclusive<i64> = 32 * MIB..=i64::MAX;
const FLUSH_PAGES: RangeInclusive<i64> = 64..=1 << 20;
const CONNECTIONS: RangeInclusive<i64> = 1..=1 << 20;
const FLUSH_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// A WAL segment consists of whole blocks of this size.
const WAL_BLOCK_BYTES: i64 = 4 * KIB;

pub(crate) fn settings(
    reader: &mut SettingsReader<'_>,
    resources: &ResourceLimits,
    data_dir: &Path,
) -> Result<StoreSettings, ConfigError> {
    Ok(StoreSettings {
        quota_bytes: quota(reader, resources.db_map_bytes_max, data_dir)?,
        auto_compaction: auto_compaction(reader)?,
        is_retention_explicit: reader.is_explicit("auto-compaction-retention"),
        auto_repair: reader.parse_bool("auto-repair")?,
    })
}

pub(crate) fn resources(reader: &mut SettingsReader<'_>) -> Result<ResourceLimits, ConfigError> {
    Ok(ResourceLimits {
        pending_bytes_max: reader.bytes("pending-bytes-max", PENDING_BYTES)? as u64,
        wal_segment_bytes: wal_segment_bytes(reader)?,
        flush_interval: reader.duration("flush-interval", FLUSH_INTERVAL_MIN)?,
        flush_pages_max: reader.number("flush-pages-max", FLUSH_PAGES)? as u32,
        db_map_bytes_max: map_bytes(reader)?,
        connections_max: reader.number("max-connections", CONNECTIONS)? as usize,
    })
}

fn wal_segment_bytes(reader: &mut SettingsReader<'_>) -> Result<u32, ConfigError> {
    const KEY: &str = "wal-segment-bytes";
    let bytes = reader.bytes(KEY, SEGMENT_BYTES)?;
    if bytes % WAL_BLOCK_BYTES != 0 {
        return Err(reader.error(KEY, ValueError::UnalignedSegment { bytes }));
    }
    Ok(bytes as u32)
}

/// Returns the size of the database's memory map, which the word size limits. A default or profile
/// value is raised to twice an explicit quota, and capped at that limit. A value that the user set
/// is rejected if it is too large.
fn map_bytes(reader: &mut SettingsReader<'_>) -> Result<u64, ConfigError> {
    const KEY: &str = "db-map-bytes";
    let word_bits = reader.host.word_bits;
    let max = map_bytes_max(word_bits);

    let requested = reader.bytes(KEY, MAP_BYTES)? as u64;
    if reader.is_explicit(KEY) {
        if requested > max {
            return Err(reader.error(KEY, ValueError::MapTooLarge { bytes: requested, max }));
        }
        return Ok(requested);
    }

    let mut bytes = requested;
    if reader.is_explicit("quota-backend-bytes") {
        let quota = reader.bytes("quota-backend-bytes", i64::MIN..=i64::MAX)?;
        let twice_quota = u64::try_from(quota).unwrap_or(0).saturating_mul(2);
        if twice_quota > requested {
            bytes = twice_quota;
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
    let Ok(requested) = u64::try_from(requested) else { return Ok(None) };

    // An explicit 0 selects etcd's default and overrides the profile.
    let max = map_bytes / 2;
    if requested > 0 && reader.is_explicit(KEY) {
        if requested > max {
            return Err(reader.error(KEY, ValueError::QuotaTooLarge { bytes: requested, max }));
        }
        return Ok(Some(requested));
    }

    let profile_bytes = match reader.source(KEY) {
        Origin::Profile { .. } => Some(requested),
        _ => None,
    };
    let disk = (reader.host.disk_space)(data_dir);
    let bytes = default_quota_bytes(profile_bytes, map_bytes, disk);

    // For the report, work out which of the limits has determined the value.
    let origin = if profile_bytes == Some(bytes) {
        reader.source(KEY).to_string()
    } else if profile_bytes.is_none() && bytes == QUOTA_DEFAULT_BYTES {
        "default".into()
    } else if bytes == max {
        "half of db-map-bytes".into()
    } else {
        "half of the free disk space".into()
    };
    reader.record_derived(KEY, bytes as i64, origin);
    Ok(Some(bytes))
}

/// Returns `None` if the retention is empty or 0, which keeps all history.
fn auto_compaction(reader: &mut SettingsReader<'_>) -> Result<Option<AutoCompaction>, ConfigError> {
    const KEY: &str = "auto-compaction-retention";
    let is_periodic =
        reader.choice("auto-compaction-mode", &[("periodic", true), ("revision", false)])?;
    let retention = reader.text(KEY);
    if retention.is_empty() {
        return Ok(None);
    }

    if !is_periodic {
        let count = reader.parse(KEY, |text| {
            input::parse_integer(text, 0..=i64::MAX).map_err(ValueError::InvalidRevisions)
        })?;
        if count == 0 {
            return Ok(None);
        }
        return Ok(Some(AutoCompaction::Revisions(count)));
    }

    // As in etcd, a number without a unit is in hours.
    let duration = reader.parse(KEY, |text| input::parse_duration(text, input::HOUR))?;
    if duration.is_zero() {
        return Ok(None);
    }

    reader.record(KEY, write_duration(duration));
    Ok(Some(AutoCompaction::Periodic(duration)))
}
