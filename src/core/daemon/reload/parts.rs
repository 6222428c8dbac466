//! The parts of a running server that a reload changes: the log level, the extensions and the
//! alerts.

use std::cell::RefCell;
use std::rc::Rc;

use solder_config::Settings;

use crate::alerts::AlertTask;
use crate::{ReloadRefusal, Running};

/// The settings in effect. All clones see the result of a reload.
#[derive(Clone)]
pub(crate) struct CurrentSettings(Rc<RefCell<Rc<Settings>>>);

impl CurrentSettings {
    pub(crate) fn new(settings: Settings) -> CurrentSettings {
        CurrentSettings(Rc::new(RefCell::new(Rc::new(settings))))
    }

    pub(crate) fn get(&self) -> Rc<Settings> {
        self.0.borrow().clone()
    }

    fn update(&self, new: Settings) {
        let mut settings = Settings::clone(&self.get());
        settings.take_reloadable(new);
        self.0.replace(Rc::new(settings));
    }
}

pub(crate) struct ReloadableParts {
    pub(crate) settings: CurrentSettings,
    pub(crate) extensions: Vec<Box<dyn Running>>,
    pub(crate) alerts: AlertTask,
}

impl ReloadableParts {
    /// Returns a phrase for each change. After an error, nothing is retired.
    pub(super) async fn retire(&self, new: &Settings) -> Result<Vec<String>, ReloadRefusal> {
        let mut changes = Vec::new();
        for (index, extension) in self.extensions.iter().enumerate() {
            match extension.retire(new).await {
                Ok(phrases) => changes.extend(phrases),
                Err(refusal) => {
                    cancel_retirement(&self.extensions[..index]).await;
                    return Err(refusal);
                }
            }
        }
        Ok(changes)
    }

    /// Switches to the new settings after `retire`. Adds a phrase for each change to `changes`.
    pub(super) async fn apply(&mut self, new: Settings, changes: &mut Vec<String>) {
        let old = self.settings.get();
        self.settings.update(new);
        let new = self.settings.get();

        if new.log.level != old.log.level {
            log::set_max_level(new.log.level);
            changes.push("updated log-level".to_owned());
        }
        for extension in &mut self.extensions {
            changes.extend(extension.reconfigure(&old, &new).await);
        }
        if new.integrations.on_alert != old.integrations.on_alert {
            self.alerts.configure(&new);
            changes.push("updated on-alert".to_owned());
        }
    }
}

pub(super) async fn cancel_retirement(extensions: &[Box<dyn Running>]) {
    for extension in extensions {
        extension.cancel_retirement().await;
    }
}
