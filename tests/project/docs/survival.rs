//! Names the test for each cell of the table "What a cluster survives" in `docs/concepts.md`.

use crate::project::files::{files_with_extension, read};

/// Each fault, and its tests for one, two and three boards.
const CELLS: &[(&str, [&str; 3])] = &[
    ("A power cut of all boards", ["a_power_cut_of_all_boards_loses_nothing"; 3]),
    ("One flipped bit in the WAL", ["a_flipped_bit_in_the_wal_is_corrected_and_reported"; 3]),
    (
        "Damaged history in the database",
        [
            "lost_history_counts_as_compacted",
            "damaged_history_is_copied_from_another_board",
            "damaged_history_is_copied_from_another_board",
        ],
    ),
    (
        "A damaged key in the database",
        [
            "the_advice_for_a_damaged_database_loses_only_the_damaged_key",
            "the_only_voter_is_repaired_from_its_learner",
            "a_damaged_leader_repairs_itself_without_a_restart",
        ],
    ),
    (
        "A destroyed write in the WAL",
        [
            "the_advice_for_a_damaged_wal_keeps_the_earlier_writes",
            "learner_keeps_the_writes_that_the_voters_wal_has_lost",
            "a_board_that_lost_a_write_does_not_elect_a_board_that_lacks_it",
        ],
    ),
    (
        "The SD card drops its last synced writes",
        [
            "a_single_board_cannot_notice_that_its_last_writes_are_lost",
            "learner_keeps_the_writes_that_the_only_voter_has_lost_and_stops_its_pump",
            "rolled_back_follower_catches_up_and_counts_for_the_quorum_again",
        ],
    ),
    (
        "The SD card hangs",
        [
            "a_single_board_rejects_writes_but_keeps_its_reads_and_devices",
            "two_boards_continue_without_the_learner_and_fail_safe_without_the_voter",
            "three_boards_continue_with_another_leader_and_no_spare_voter",
        ],
    ),
    (
        "The SD card rejects writes",
        [
            "a_board_runs_its_devices_on_a_read_only_card_and_restarts_once_it_is_writable",
            "a_learner_keeps_the_data_when_the_disk_of_the_only_voter_fails",
            "a_leader_whose_wal_fails_runs_its_devices_but_does_not_count_for_a_quorum",
        ],
    ),
    (
        "The board or its SD card is lost",
        [
            "restores_a_new_card_even_after_an_interruption",
            "the_learner_of_two_boards_continues_and_the_voter_rejoins",
            "writes_resume_soon_after_the_leader_is_killed",
        ],
    ),
];

#[test]
fn each_cell_has_a_test() {
    let page = read("docs/concepts.md");
    let table = page.lines().skip_while(|line| !line.starts_with("| Fault |"));
    // The first two lines are the table's header.
    let faults: Vec<&str> =
        table.skip(2).map_while(|row| row.split('|').nth(1)).map(str::trim).collect();
    assert_eq!(faults, CELLS.iter().map(|(fault, _)| *fault).collect::<Vec<_>>());

    let mut files = files_with_extension("tests/core/cluster", "rs");
    files.extend(files_with_extension("tests/core/cli/recovery", "rs"));
    let code: String = files.iter().map(read).collect();
    for (fault, tests) in CELLS {
        for test in tests {
            assert!(code.contains(&format!("fn {test}()")), "{fault}: there is no test {test}");
        }
    }
}
