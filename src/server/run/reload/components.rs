//! The parts of a running server that a reload changes: devices, MQTT, services and alerts.

use std::cell::RefCell;
use std::rc::Rc;

use crate::config::Settings;
use crate::run::alerts::AlertTask;
use crate::run::devices::DeviceTasks;
use crate::run::services::ServiceTasks;

/// The settings in effect. All clones see the result of a reload.
#[derive(Clone)]
pub(in crate::run) struct CurrentSettings(Rc<RefCell<Rc<Settings>>>);

impl CurrentSettings {
    pub(in crate::run) fn new(settings: Settings) -> CurrentSettings {
        CurrentSettings(Rc::new(RefCell::new(Rc::new(settings))))
    }

    pub(in crate::run) fn get(&self) -> Rc<Settings> {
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

pub(in crate::run) struct Components {
    pub(in crate::run) settings: CurrentSettings,
    pub(in crate::run) devices: DeviceTasks,
    pub(in crate::run) services: ServiceTasks,
    pub(in crate::run) alerts: AlertTask,
}

impl Components {
    /// Switches to the new settings. The old outputs must have been retired. Adds a phrase for each
    /// change to `changes`.
    pub(super) async fn apply(&mut self, new: Settings, changes: &mut Vec<String>) {
        let old = self.settings.get();
        self.settings.update(new);
        let new = self.settings.get();

        self.devices.reconfigure(&new, changes).await;

        if new.services.services != old.services.services
            || new.services.check_networks != old.services.check_networks
        {
            self.services.reconfigure(&new).await;
            changes.push("updated the services".to_owned());
        }
        if new.integrations.on_alert != old.integrations.on_alert {
            self.alerts.configure(&new);
            changes.push("updated on-alert".to_owned());
        }
    }
}
