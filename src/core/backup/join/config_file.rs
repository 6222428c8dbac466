//! Edits the service's config files for `solder join`. A key is changed in the file that has it,
//! and otherwise added to `solder.toml`. Each change is validated as the service would load it.

use std::collections::BTreeSet;
use std::path::PathBuf;

use solder_cli_base::systemd::Unit;
use solder_cli_base::systemd::config_edit::{FileEdit, require_permission};
use solder_cli_base::systemd::settings::ENVIRONMENT_FILE;
use solder_cli_base::{CliError, CliResult};
use solder_config::{Item, Sections, Settings, Sources};
use solder_join::JoinUrl;

pub struct ConfigFiles<'a> {
    unit: &'a Unit,
    sections: Sections,
    main_file: PathBuf,
    sources: Sources,
    /// The files that were changed in `sources`.
    changed: BTreeSet<PathBuf>,
    written: Vec<FileEdit>,
}

impl ConfigFiles<'_> {
    /// Reads the config files. Also fails if this user may not replace the main file.
    pub fn open(unit: &Unit, sections: Sections) -> CliResult<ConfigFiles<'_>> {
        let default_file = unit.config_dir().join("solder.toml");
        require_permission(&default_file, "join")?;

        let sources = unit.sources(sections)?;
        let main_file = sources.config_path().map_or(default_file, PathBuf::from);
        Ok(ConfigFiles {
            unit,
            sections,
            main_file,
            sources,
            changed: BTreeSet::new(),
            written: Vec::new(),
        })
    }

    /// Sets `discovery` to the join URL, and `replace` to the name of the member that this board
    /// replaces, if any. Returns the settings that the server will load. Leaves the files unchanged
    /// if the server could not start with the result.
    pub fn write_discovery(
        &mut self,
        url: &str,
        parsed: &JoinUrl,
        replaces: Option<&str>,
    ) -> CliResult<Settings> {
        let is_url = |settings: &Settings| settings.cluster.discovery.as_ref() == Some(parsed);
        let mut settings = self.set("discovery", url, is_url)?;

        // This also clears a `replace` setting left over from an earlier join.
        let is_name = |settings: &Settings| settings.cluster.replaces.as_deref() == replaces;
        if !is_name(&settings) {
            settings = self.set("replace", replaces.unwrap_or_default(), is_name)?;
        }

        for path in &self.changed {
            match FileEdit::apply(self.unit, path, self.sources.content(path)) {
                Ok(edit) => self.written.push(edit),
                Err(error) => {
                    self.restore()?;
                    return Err(error.into());
                }
            }
        }
        Ok(settings)
    }

    pub(super) fn restore(&self) -> CliResult {
        for edit in &self.written {
            edit.undo()?;
        }
        Ok(())
    }

    /// Sets `key` in memory, and returns the resulting settings. Fails unless `is_set` finds the
    /// value in those settings.
    fn set(
        &mut self,
        key: &'static str,
        value: &str,
        is_set: impl Fn(&Settings) -> bool,
    ) -> CliResult<Settings> {
        let definitions = self.sources.definitions(self.sections)?;
        let existing = definitions.iter().find(|definition| definition.item == Item::Setting(key));
        let path = existing.map_or(&self.main_file, |definition| &definition.path);

        let original = self.sources.content(path).unwrap_or_default();
        let text = solder_config::with_setting(original, self.sections, key, value)
            .map_err(|error| CliError::other(format!("{}: {error}", path.display())))?;
        self.sources.set_content(path, Some(text.as_bytes()));
        self.changed.insert(path.clone());

        let settings = self.sources.settings(self.sections)?;
        if !is_set(&settings) {
            return Err(CliError::other(format!(
                "SOLDER_{} or --{key} overrides the config file. Remove it from {ENVIRONMENT_FILE} \
                 or the service's drop-ins",
                key.to_ascii_uppercase()
            )));
        }
        Ok(settings)
    }
}
