//! Checks of the repository itself: documentation, the OpenAPI description, module layers,
//! packaging, fuzz targets and the test harness.

mod client_api;
mod docs;
mod files;
mod fuzz;
mod harness;
mod imports;
mod layers;
mod openapi;
mod packages;
// The reference describes the default build, which has the commands and settings for devices.
#[cfg(feature = "gpio")]
mod reference;
mod versions;
