//! While its store is damaged, a board has no watch and counts as cut off. The repaired store may
//! differ from everything that the board has read.

use solder_device_logic::{Level, OutputRules};

use super::SingleBoard;
use crate::store::put_op;
use crate::time::HOUR;

#[test]
fn rules_continue_and_a_hidden_limit_returns_at_a_lower_revision() {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.put("hall/lamp/wire/hall/button", "follow");
    let intact_revision = hall.store.history.len();
    for _ in 0..20 {
        hall.put("hall/lamp/set", "off");
    }
    hall.calls.clear();

    hall.disconnect();
    hall.with_controller(|controller, _| controller.watch_lost());
    hall.set_button(Level::ON);
    hall.wait(48 * HOUR);
    assert_eq!(hall.take_calls(), "lamp on");

    hall.store.rows = hall.store.rows_at(intact_revision);
    hall.store.history.truncate(intact_revision);
    hall.store.write(vec![put_op("devices/hall/lamp/limit", "hall/button on")]);
    hall.watched_revision = hall.store.history.len();
    hall.connect();
    assert_eq!(hall.take_calls(), "");
    assert_eq!(hall.report("lamp").control.unwrap().limit, "hall/button on");

    hall.put("hall/lamp/set", "off");
    hall.put("hall/lamp/set", "on for 1m");
    assert_eq!(hall.take_calls(), "lamp off, lamp on");
}
