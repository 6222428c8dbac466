//! Words the message that resolves an alert. It says what is true now, and never repeats the
//! problem's own text, which a reader would take for another alarm.

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    BACKUP_FAILED, BACKUP_OVERDUE, BOARD_OFFLINE, BOARD_UNRESPONSIVE, Code, DISK_FULL,
    DISK_NEARLY_FULL,
};

use crate::status::ClusterStatus;

/// The other conditions are named by their code.
const ALL_CLEARS: [(Code, &str); 6] = [
    (BOARD_OFFLINE, "the board is back online"),
    (BOARD_UNRESPONSIVE, "the board responds again"),
    (DISK_FULL, "the disk has free space again"),
    (DISK_NEARLY_FULL, "the disk has free space again"),
    (BACKUP_FAILED, "the problem with backups has ended"),
    (BACKUP_OVERDUE, "the problem with backups has ended"),
];

/// Returns `alert` with the details of its end, which needs no fix.
pub(super) fn all_clear(mut alert: Condition, status: &ClusterStatus) -> Condition {
    alert.details = describe_end(&alert, status);
    alert.fix.clear();
    alert
}

fn describe_end(alert: &Condition, status: &ClusterStatus) -> String {
    if alert.blocks_writes() {
        return "the cluster accepts writes again".to_owned();
    }
    if !alert.member.is_empty() && status.boards.iter().all(|board| board.id != alert.member) {
        return "the board was removed from the cluster".to_owned();
    }

    // A problem also ends when a worse one replaces it, as when a nearly full disk fills up.
    let ended = format!("the problem {} has ended", alert.code);
    let mut others = status.conditions.iter().filter(|other| other.subject == alert.subject);
    if let Some(other) = others.find(|other| other.needs_attention()) {
        return format!("{ended}, but {} still needs attention", other.code);
    }

    if let Some(text) = status.parts.iter().find_map(|part| part.describe_end(alert)) {
        return text;
    }
    let known = ALL_CLEARS.iter().find(|(code, _)| alert.is(*code));
    known.map_or(ended, |(_, text)| (*text).to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use solder_client::rpc::conditions::{NO_QUORUM, UNDER_VOLTAGE};

    use super::*;

    fn about_shed(code: Code, member: &str) -> Condition {
        let mut alert = code.with("the old text", "the old fix").about("shed".into());
        alert.member = member.into();
        alert
    }

    fn status(conditions: &[Condition]) -> ClusterStatus {
        let status = json!({"boards": [{"id": "a1", "name": "shed"}], "conditions": conditions});
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn says_what_is_true_now() {
        for (alert, expected) in [
            (NO_QUORUM.with("no quorum", "start a board"), "the cluster accepts writes again"),
            (about_shed(BOARD_OFFLINE, "a1"), "the board is back online"),
            (about_shed(BOARD_OFFLINE, "b2"), "the board was removed from the cluster"),
            (about_shed(UNDER_VOLTAGE, "a1"), "the problem under-voltage has ended"),
        ] {
            let resolved = all_clear(alert, &status(&[]));
            assert_eq!((resolved.details.as_str(), resolved.fix.as_str()), (expected, ""));
        }
    }

    #[test]
    fn names_the_problem_that_has_replaced_the_alert() {
        let status = status(&[about_shed(DISK_FULL, "a1")]);

        assert_eq!(
            all_clear(about_shed(DISK_NEARLY_FULL, "a1"), &status).details,
            "the problem disk-nearly-full has ended, but disk-full still needs attention"
        );
    }
}
