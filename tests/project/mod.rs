//! Checks of the repository itself: documentation, module layers, packaging and fuzz targets.

mod docs;
mod fuzz;
mod layers;
mod packages;
// The reference describes the default build, which has the commands and settings for devices.
#[cfg(feature = "gpio")]
mod reference;
