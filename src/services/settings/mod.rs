//! The settings of services: their keys, and the `[service.NAME]` tables of the config file.

mod parse;

use solder_config::{
    BoardFacts, ConfigError, ExtensionSettings, Key, ProgramSettings, Section, Settings,
    SettingsReader, Stage, TableKind,
};
use solder_program_runner::Program;
use solder_service_runtime::ServiceSettings;

use crate::Services;

/// In display order.
const KEYS: &[Key] = &[
    Key::supported("Services", "dns", "ADDRESSES").before("no-mdns").help(
        "Addresses that serve DNS for names such as web.solder.internal, or 'off'; default: \
         127.0.0.1:8600 on boards that joined by URL, invited others, have a profile, or have \
         services in the config file",
    ),
    Key::supported("Services", "check-networks", "NETWORKS").reloadable().before("on-alert").help(
        "Networks that the health checks of services added at runtime may connect to, such as \
         172.17.0.0/16 for containers; default: only this board",
    ),
    Key::supported("Services", "catalog-bytes-max", "BYTES")
        .default("134217728")
        .in_profiles()
        .before("on-alert")
        .help(
            "Memory for services: half for this board's instances, and half for the catalog of \
             all instances in the cluster",
        ),
];

const TABLES: TableKind = TableKind {
    has_collections: true,
    program_keys: &["check-command"],
    url_keys: &["check"],
    ..TableKind::new("service", "service")
};

impl Section for Services {
    fn keys(&self) -> &'static [Key] {
        KEYS
    }

    fn table_kind(&self) -> &'static TableKind {
        &TABLES
    }

    fn stage(&self) -> Stage {
        Stage::AfterLimits
    }

    fn read(
        &self,
        reader: &mut SettingsReader<'_>,
        board: &BoardFacts<'_>,
        settings: &mut ExtensionSettings,
    ) -> Result<(), ConfigError> {
        settings.insert(parse::settings(reader, board)?);
        Ok(())
    }

    fn health_check<'a>(&self, settings: &'a ProgramSettings, id: &str) -> Option<&'a Program> {
        settings.extensions.get::<ServiceSettings>().services.get(id)?.program()
    }
}

/// Finds this extension's part of the settings.
pub trait HasServices {
    fn services(&self) -> &ServiceSettings;
}

impl HasServices for Settings {
    fn services(&self) -> &ServiceSettings {
        self.extensions.get()
    }
}
