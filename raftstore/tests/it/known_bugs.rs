//! Kinds of mistakes that other replicated stores had, and what keeps them out of this one.
//!
//! Each row names a kind of mistake, and tests that fail where its guard is missing. A name is that
//! of a test function, or of a script in `tests/scripts/cluster`. "Histories" are the random ones
//! of `stepped/histories.rs`.
//!
//! | mistake | seen as | tests |
//! | --- | --- | --- |
//! | a new leader answers before it has all that was acknowledged | stale read | `serves_only_after_an_entry_of_its_own_term`, `read_index` |
//! | a leader that was replaced still answers | stale read | `replaced_leader`, `a_group_elects_replicates_and_survives_the_loss_of_its_leader` |
//! | a voter that restarts forgets its promise to a leader | stale read | `quiet` |
//! | a leader answers while it hands its leadership over | stale read | `lease_transfer`, `whatever_happens_no_write_is_lost_or_doubled` |
//! | a restart answers before its log is applied | state goes back | `an_apply_that_was_lost_is_done_again_and_once`, `whatever_happens_no_write_is_lost_or_doubled` |
//! | an entry is acknowledged before it is synced | lost write | `relaxed_modes_sync_the_entries_of_groups_with_other_voters`, `a_vote_is_on_disk_before_it_is_answered_and_truncation_keeps_its_place`, `a_failed_sync_is_fatal_even_for_lack_of_space` |
//! | a change of voters meets a crash | two leaders | `joint_crash`, `whatever_happens_no_write_is_lost_or_doubled` |
//! | a snapshot leaves an older configuration in force | two majorities | `rejoin`, `snapshot_of_new_voters` |
//! | an entry counts as committed without a majority | lost write | `uncommitted`, `whatever_happens_no_write_is_lost_or_doubled` |
//! | log and snapshot leave a gap, or a crash tears an install | wrong state | `snapshot`, `an_install_is_finished_wherever_it_was_cut`, `whatever_happens_no_write_is_lost_or_doubled` |
//! | all stores crash at once | everything lost | `all_crash`, `whatever_happens_no_write_is_lost_or_doubled` |
//! | a write whose outcome is unknown is tried again unasked | done twice | `uncommitted`, `crash_before_commit`, `whatever_happens_no_write_is_lost_or_doubled` |
//! | a crash between the effects of an entry and its index | done twice | `an_apply_that_was_lost_is_done_again_and_once`, `images_of_a_busy_store_hold_every_acknowledged_write_once` |
//! | replicas apply the same entry differently | replicas differ | `a_row_that_was_changed_behind_the_log_is_found`, `equal_replicas_are_equal_under_load_and_after_kills_and_snapshots` |
//! | a message comes twice, late or out of order | any of these | `doubled`, `whatever_happens_no_write_is_lost_or_doubled` |
//! | a healthy group stays without a leader | no service | `transfer_fails`, `transfer_cut_off`, `whatever_happens_no_write_is_lost_or_doubled` |
//! | a leader that was paused takes old answers for new ones | stale read | `a_success_is_not_told_while_an_append_without_entries_follows`, `a_paused_leader_takes_no_old_answer_for_a_new_read` |
//! | a voter confirms a leader after it has voted for the next | stale read | `a_candidate_and_its_voter_stop_confirming_in_a_transfer_and_after_a_restart` |
//! | a read is confirmed by a quorum of former voters | stale read | `both_halves_of_a_joint_configuration_confirm_as_soon_as_it_is_appended`, `a_leader_that_leaves_the_voters_does_not_count_itself` |
//! | a skipped snapshot is acknowledged before the log is synced | lost write | `a_skipped_snapshot_is_acknowledged_only_after_the_log_is_synced` |
//! | a late vote request of a transfer overrides a lease | stale read | `a_late_vote_request_of_a_transfer_does_not_override_the_next_lease`, `a_leader_does_not_resume_its_term_after_a_restart` |
//! | a change of voters leaves no majority that lives | no service | `voters_silent` |
//! | a peer that was removed deposes a leader | no service | `a_removed_peer_deposes_nobody_and_a_new_one_gets_its_vote` |
//! | one slow store or Region slows all writes | long waits | `a_follower_that_hangs_costs_one_pause_and_not_one_for_each_write`, `without_a_queueing_delay_no_round_waits_for_an_entry_that_hangs` |

use std::path::Path;

/// The text of every source file below.
fn sources(dir: &Path) -> String {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let text = entries.map(|path| {
        if path.is_dir() {
            return sources(&path);
        }
        let is_source = path.extension().is_some_and(|extension| extension == "rs");
        if is_source { std::fs::read_to_string(path).unwrap() } else { String::new() }
    });
    text.collect()
}

#[test]
fn every_test_that_is_named_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let sources = sources(&root.join("src")) + &sources(&root.join("tests"));
    let scripts = root.join("tests/scripts/cluster");
    let table = include_str!("known_bugs.rs").lines();
    let rows: Vec<&str> = table.filter(|line| line.starts_with("//! | ")).skip(2).collect();
    assert!(rows.len() >= 14);
    for row in rows {
        let names: Vec<&str> = row.split('`').skip(1).step_by(2).collect();
        assert!(!names.is_empty(), "{row}");
        for name in names {
            let exists = sources.contains(&format!("fn {name}(")) || scripts.join(name).exists();
            assert!(exists, "{name}");
        }
    }
}
