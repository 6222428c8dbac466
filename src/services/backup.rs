//! What backups, restores and joins do for services: the saved instances, the drains, and the
//! units of singletons.

use std::io;
use std::path::{Path, PathBuf};

use solder_backup::restore::RestoreOutcome;
use solder_backup::{Drains, Part};
use solder_base::types::NodeId;
use solder_cli_base::CliResult;
use solder_cli_base::systemd::systemctl;
use solder_datadir::board::record::SERVICES_FILE;
use solder_replica::snapshot::SnapshotExtract;
use solder_service_runtime::{
    Instance, InstanceId, RestoredDrains, SERVICES_PREFIX, SINGLETON_DROP_IN, add_saved_instances,
    parse_instance_key, saved_instance_ids,
};

use crate::Services;
use crate::settings::HasServices as _;

impl Part for Services {
    fn instance_prefix(&self) -> Option<&'static str> {
        Some(SERVICES_PREFIX)
    }

    fn board_of_instance<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        parse_instance_key(key).map(|(_, board)| board)
    }

    fn saved_instances(&self, data_dir: &Path) -> CliResult<Vec<String>> {
        Ok(saved_instance_ids(data_dir)?)
    }

    fn merge_file(&self, data_dir: &Path, file: &Path, saved: &str) -> CliResult<bool> {
        if file != Path::new(SERVICES_FILE) {
            return Ok(false);
        }
        add_saved_instances(data_dir, saved.as_bytes())?;
        Ok(true)
    }

    fn drains_in_backup(&self, store: &SnapshotExtract, member: NodeId) -> Option<Box<dyn Drains>> {
        let drains = RestoredDrains::select(store.head.cluster, member, store.keys.values());
        Some(Box::new(MemberDrains(drains)))
    }

    fn drains_in_data_dir(&self, data_dir: &Path) -> Option<Box<dyn Drains>> {
        Some(Box::new(MemberDrains(RestoredDrains::from_data_dir(data_dir)?)))
    }

    /// This drop-in keeps a singleton's unit from starting at boot.
    fn unit_drop_in(&self) -> Option<&'static str> {
        Some(SINGLETON_DROP_IN)
    }

    fn unit_run_by(&self, unit: &str) -> Option<PathBuf> {
        let name = unit.strip_prefix("solder-singleton@")?.trim_end_matches(".service");
        let target = format!("{name}.service");
        let path =
            systemctl(&["show", "--value", "--property=FragmentPath", "--", &target]).ok()?;
        path.starts_with('/').then(|| path.trim_end().into())
    }

    /// Lists the commands that add this board's services again. Service checks are stored in a
    /// file in the data directory, not in the snapshot, so a service that the file lacks is lost.
    fn advice_after_restore(&self, outcome: &RestoreOutcome<'_>) -> Option<String> {
        let configured = &outcome.settings.services().services;
        let commands = outcome.backup.contents.keys.values().filter_map(|record| {
            let (id, board) = parse_instance_key(&record.key)?;
            let instance = Instance::parse(&record.value)?;
            let is_configured = instance.singleton || configured.contains_key(&id.id);
            let is_kept = is_configured || outcome.services.contains(&id.id);
            (board == outcome.name && !is_kept).then(|| add_command(&id, &instance))
        });

        let commands: String = commands.collect();
        (!commands.is_empty()).then(|| {
            format!(
                "These services of this board were not restored, and will disappear from the \
                 list. Add them again, each with its health check:{commands}"
            )
        })
    }
}

/// Returns the command that registers an instance, on a new line.
fn add_command(id: &InstanceId, instance: &Instance) -> String {
    let mut command = format!("\n  solder service add {}", id.service);
    if !id.is_default() {
        command += &format!(" --id '{}'", id.id.replace('\'', r"'\''"));
    }
    if instance.port > 0 {
        command += &format!(" --port {}", instance.port);
    }
    command
}

struct MemberDrains(RestoredDrains);

impl Drains for MemberDrains {
    fn instances(&self) -> Vec<Option<String>> {
        self.0.instances().map(|id| id.map(str::to_owned)).collect()
    }

    fn save(&self, data_dir: &Path) -> io::Result<()> {
        self.0.save(data_dir)
    }
}
