//! Chooses the board that sends an alert while no sender can be elected.
//!
//! Each board lists such alerts in its report, which other boards can read without a quorum. A
//! board leaves an alert to a board that has sent it, or that has a lower ID and is about to send
//! it. It asks again after a minute, so a board that fails only delays the alert. Boards that
//! cannot reach each other all send the alert.

use solder_client::rpc::Condition;

use super::open::{OpenAlert, identity, prevents_election};
use crate::Api;
use crate::status::{Problem, UnelectedAlert};

/// Lists the alerts that this board has sent, and those of the `present` problems that it will
/// send.
pub(super) fn announce(api: &Api, present: &[Problem<'_>], sent: &[OpenAlert]) {
    let planned = present.iter().map(|problem| (problem.condition, false));
    let open = sent.iter().map(|alert| (&alert.condition, true));

    let alerts = planned
        .chain(open)
        .filter(|(condition, _)| prevents_election(condition))
        .map(|(condition, is_sent)| UnelectedAlert { code: identity(condition).code, is_sent });
    api.overview.unelected_alerts.replace(alerts.collect());
}

/// Tells whether another board takes care of this alert, according to the latest poll.
pub(super) fn is_left_to_others(api: &Api, condition: &Condition) -> bool {
    let code = identity(condition).code;

    api.overview.peers.current_reports().iter().any(|(id, report)| {
        let goes_first = *id < api.member.id();
        report.alerts.iter().any(|alert| alert.code == code && (alert.is_sent || goes_first))
    })
}
