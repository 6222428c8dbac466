//! The model of the cluster's status, with the parts of devices and services. No server runs.

mod alert_subjects;
mod causes;
mod model;

use serde_json::{Value, from_value};
use solder_api::status::ClusterStatus;
use solder_devices::api::DevicesStatus;
use solder_services::api::status::ServicesStatus;

/// Builds a status from the fields of `/page/overview`.
fn status_from(json: &Value) -> ClusterStatus {
    let devices: DevicesStatus = from_value(json.clone()).unwrap();
    let services: ServicesStatus = from_value(json.clone()).unwrap();
    ClusterStatus {
        parts: vec![Box::new(devices), Box::new(services)],
        ..from_value(json.clone()).unwrap()
    }
}
