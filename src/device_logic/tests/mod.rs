//! Tests that span several modules.

mod checks;
mod syntax;

use super::DeviceName;

fn device(name: &str) -> DeviceName {
    DeviceName::parse(name).expect("a device name")
}
