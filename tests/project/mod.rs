//! Checks of the repository itself: documentation, module layers, packaging and fuzz targets.

mod docs;
mod fuzz;
mod layers;
mod packages;
