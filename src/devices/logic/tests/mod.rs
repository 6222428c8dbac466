//! Tests that span several modules.

mod advice;
mod checks;
mod phrases;
mod planner;
mod suspicions;
mod syntax;

use serde_json::json;

use super::{DeviceName, Overview};

fn device(name: &str) -> DeviceName {
    DeviceName::parse(name).expect("a device name")
}

/// The board `house`. Some of its devices have names that look like parts of a condition.
fn house() -> Overview {
    let input = json!({"kind": "input"});
    let thermometer = json!({"kind": "sensor", "unit": "°C"});
    let range = json!({"min": 2, "max": 4, "gap": 1});

    let overview = json!({
        "boards": {"house": {"located": true}},
        "devices": {
            "house/pump": {"kind": "output"},
            "house/bell": {"kind": "output", "momentary": true},
            "house/door": input,
            "house/and": input,
            "house/is": input,
            "house/salt and pepper": input,
            "house/what is": input,
            "house/temp": thermometer,
            "house/roof": thermometer,
            "house/target": {"kind": "sensor", "unit": "°C", "number": range},
            "house/damp": {"kind": "sensor", "unit": "%"},
            "house/flow": {"kind": "sensor", "unit": "m3/h"},
            "house/raw": {"kind": "sensor"},
        },
    });
    serde_json::from_value(overview).expect("an overview")
}
