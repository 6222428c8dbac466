//! The parts of a running server that a reload changes: devices, MQTT, services and alerts.

use std::cell::RefCell;
use std::rc::Rc;

use solder_config::Settings;

use crate::alerts::AlertTask;
use crate::devices::DeviceTasks;
use crate::services::ServiceTasks;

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

    /// Takes only the reloadable settings from `new`. Others can differ without an edit: for
    /// example, the default name follows the host name.
    fn update(&self, new: Settings) {
        let mut settings = Settings::clone(&self.get());
        settings.services = new.services;
        settings.integrations = new.integrations;
        #[cfg(feature = "gpio")]
        {
            settings.devices = new.devices;
        }
        self.0.replace(Rc::new(settings));
    }
}

pub(crate) struct Components {
    pub(crate) settings: CurrentSettings,
    pub(crate) devices: DeviceTasks,
    pub(crate) services: ServiceTasks,
    pub(crate) alerts: AlertTask,
}

impl Components {
    /// Switches to the new settings. The old outputs must have been retired. Adds a phrase for each
    /// change to `changes`.
    pub(super) async fn apply(&mut self, new: Settings, changes: &mut Vec<String>) {
        let old = self.settings.get();
        self.settings.update(new);
        let new = self.settings.get();

        self.devices.reconfigure(&new, changes).await;

        self.services.reread_file();
        if new.services.services != old.services.services
            || new.services.check_networks != old.services.check_networks
        {
            changes.push(match self.services.reconfigure(&new).await {
                0 => "updated the services".to_owned(),
                count => {
                    format!("updated the services, but skipped {count} over catalog-bytes-max")
                }
            });
        }
        if new.integrations.on_alert != old.integrations.on_alert {
            self.alerts.configure(&new);
            changes.push("updated on-alert".to_owned());
        }
    }
}
