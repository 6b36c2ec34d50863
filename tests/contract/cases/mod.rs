//! The cases for the client, and their helpers. A case must be listed in [`all`]; otherwise the compiler warns of dead code,
//! which fails CI.

mod broker;
mod cluster;
mod coordination;
mod messages;
mod records;
mod transactions;

use std::{
    fmt::Debug,
    process,
    sync::atomic::{AtomicU64, Ordering},
};

use meshstore::{
    Client, Error, Result,
    proto::v1::{OpenSessionRequest, session_client::SessionClient},
};
use records::tables::{Config, NodeState, Route, State};

use crate::harness;

/// A case for the client.
type Case = crate::Case<Client>;

macro_rules! cases {
    ($($group:ident::$module:ident::$case:ident $(<$table:ident>)?),+ $(,)?) => {
        vec![$((
            concat!(
                stringify!($group), "::", stringify!($module), "::", stringify!($case)
                $(, "<", stringify!($table), ">")?
            ),
            (|client| Box::pin($group::$module::$case $(::<$table>)?(client))) as Case,
        )),+]
    };
}

/// Adds cases that are run for each table type.
macro_rules! of_tables {
    ($into:ident: [$($table:ident),+] $cases:tt) => {
        $(of_tables!(@one $into $table $cases);)+
    };
    (@one $into:ident $table:ident [$($group:ident::$module:ident::$case:ident),+ $(,)?]) => {
        $into.extend(cases![$($group::$module::$case<$table>),+]);
    };
}

/// All cases, with their names.
pub fn all() -> Vec<(&'static str, Case)> {
    let mut all = cases![
        // Must be first, since it tests a new cluster at revision 0.
        transactions::open::the_first_read_decides_what_it_sees,
        messages::single::what_is_stored_is_read_back,
        messages::single::any_content_and_time_is_kept,
        messages::single::an_upsert_replaces_all_but_the_creation,
        messages::single::a_missing_message_is_not_found,
        messages::single::a_deleted_message_is_gone,
        messages::single::names_are_checked,
        messages::single::content_is_bounded,
        messages::lists::a_list_is_in_order_of_time_then_id,
        messages::lists::sender_receiver_and_pair_select,
        messages::lists::time_bounds_are_half_open,
        messages::lists::names_that_begin_alike_are_kept_apart,
        messages::lists::a_delete_takes_the_message_off_every_list,
        messages::lists::an_overwrite_moves_the_message_between_lists,
        messages::lists::pages_show_one_revision_while_others_write,
        messages::lists::a_foreign_cursor_is_refused,
        messages::lists::filters_are_checked,
        messages::lists::a_limit_means_limit_however_heavy_the_messages_are,
        cluster::reads::an_answer_names_its_revision,
        cluster::reads::at_least_sees_the_named_write,
        cluster::reads::a_revision_that_never_comes_ends_with_the_deadline,
        cluster::reads::a_stale_read_is_right_or_too_early,
        cluster::sessions::a_repeated_attempt_is_executed_once,
        cluster::sessions::a_repeated_sequence_with_another_request_changes_nothing,
        cluster::sessions::a_repeated_delete_answers_as_the_first,
        cluster::sessions::a_repeated_refusal_answers_as_the_first,
        cluster::sessions::an_answered_sequence_is_not_executed_again,
        cluster::sessions::an_unknown_session_is_refused,
        cluster::sessions::a_closed_session_is_refused,
        cluster::sessions::an_attempt_is_checked,
        cluster::sessions::a_session_is_kept_and_its_life_is_bounded,
        cluster::sessions::without_a_session_every_call_is_executed,
        cluster::sessions::writers_at_once_are_executed_one_after_the_other,
        cluster::sessions::of_many_deletes_one_succeeds,
        cluster::sessions::a_malformed_request_is_explained,
        cluster::status::a_node_tells_of_itself,
        cluster::status::keyspaces_count_their_records,
        records::tables::one_name_is_another_record_in_each_table,
        records::tables::a_cursor_of_another_table_is_refused,
    ];
    all.extend([mailboxes(), large_messages(), topology(), members(), consensus_log(), transactions()].concat());
    all.extend(presence());
    all.extend([interactive_transactions(), kv(), query(), watch(), leases(), broker()].concat());
    of_tables!(all: [State, NodeState, Route, Config] [
        records::tables::what_is_stored_is_read_back,
        records::tables::an_upsert_keeps_the_creation,
        records::tables::what_is_missing_is_not_found,
        records::tables::what_is_deleted_is_gone,
        records::tables::keys_are_checked,
        records::tables::any_key_is_kept_apart,
        records::tables::values_are_bounded,
        records::tables::a_list_is_in_key_order,
        records::tables::pages_follow_each_other,
        records::tables::pages_show_one_revision_while_others_write,
        records::tables::a_wrong_cursor_or_limit_is_refused,
    ]);
    of_tables!(all: [State, Route, Config] [records::tables::a_prefix_selects]);
    of_tables!(all: [NodeState, Route, Config] [
        records::json::a_text_is_kept_exactly,
        records::json::what_is_no_json_is_refused,
        records::json::depth_is_bounded,
    ]);
    all
}

fn broker() -> Vec<(&'static str, Case)> {
    cases![
        broker::insight::queries_are_remembered_without_their_values,
        broker::insight::how_collections_grow_is_written_down,
        broker::insight::documents_whose_time_is_over_are_deleted,
        broker::insight::documents_that_others_hold_stay,
        broker::insight::documents_that_refer_to_each_other_go_together,
        broker::insight::what_cannot_be_kept_is_refused,
        broker::schemas::what_does_not_fit_is_refused_with_its_field,
        broker::schemas::defaults_and_primary_keys_make_new_documents_whole,
        broker::schemas::null_is_nothing,
        broker::schemas::an_optional_unique_field_may_have_any_name,
        broker::schemas::the_limit_of_a_cascade_does_not_count_the_documents_that_the_filter_selects,
        broker::schemas::documents_that_expire_take_with_them_what_refers_to_them,
        broker::schemas::what_refers_to_others_holds_them_goes_with_them_or_lets_go,
        broker::schemas::relations_are_followed_both_ways,
        broker::schemas::who_does_not_administer_sees_his_own_rows,
        broker::schemas::a_schema_that_contradicts_itself_is_refused,
        broker::schemas::of_many_at_once_none_breaks_a_constraint,
        broker::schemas::generated_defaults_are_filled_in_by_the_store,
        broker::schemas::a_duplicate_names_its_collection_fields_and_values,
        broker::aggregation::a_pipeline_sees_what_a_find_sees,
        broker::aggregation::the_first_stages_use_indexes,
        broker::aggregation::large_results_come_in_pages_and_memory_is_bounded,
        broker::aggregation::a_wrong_stage_is_named,
        broker::swaps::two_collections_change_places_at_one_revision,
        broker::swaps::what_cannot_change_places_is_said_and_stays,
        broker::migrations::all_documents_change_at_one_revision,
        broker::migrations::who_watches_begins_anew_when_a_migration_takes_effect,
        broker::migrations::references_come_and_go,
        broker::migrations::references_are_those_of_the_new_values,
        broker::migrations::what_cannot_be_is_said_and_changes_nothing,
        broker::migrations::collections_are_created_and_dropped,
        broker::documents::what_is_declared_is_inserted_and_found,
        broker::documents::declaring_again_changes_only_the_limits_that_are_named,
        broker::documents::what_was_never_declared_is_not_found,
        broker::documents::a_collection_is_shared_as_far_as_was_granted,
        broker::documents::services_with_one_name_for_their_collections_are_kept_apart,
        broker::documents::operators_projection_sort_and_limit_work_together,
        broker::documents::documents_are_updated_and_deleted_by_a_filter,
        broker::documents::pages_with_skip_end_with_an_empty_one,
        broker::documents::a_cursor_shows_one_revision_while_others_write,
        broker::documents::of_many_documents_those_go_in_that_can,
        broker::documents::what_is_unique_stays_so_under_64_writers,
        broker::documents::each_job_is_taken_once,
        broker::documents::a_write_may_ask_for_a_revision,
        broker::documents::documents_go_when_their_time_is_over,
        broker::documents::a_collection_holds_no_more_than_it_may,
        broker::documents::an_index_is_built_behind_what_is_there,
        broker::documents::words_are_found_in_all_their_forms_the_best_answers_first,
        broker::documents::documents_of_any_shape_live_together,
        broker::documents::names_documents_and_filters_are_checked,
        broker::documents::what_is_dropped_is_gone_at_once,
        broker::watch::a_filter_is_watched_as_if_there_were_nothing_else,
        broker::watch::a_long_change_is_told_though_nothing_else_of_its_transaction_is,
        broker::watch::what_is_there_is_shown_in_parts_however_little_a_filter_lets_through,
        broker::watch::a_watch_begins_before_its_collection_and_ends_with_it,
        broker::watch::a_watch_ends_when_its_grant_is_revoked,
        broker::watch::what_cannot_be_watched_of_documents_is_refused,
        broker::bulk::large_documents_are_all_found_and_all_taken,
        broker::bulk::documents_of_one_insert_are_in_its_order,
        broker::bulk::a_frequent_word_is_looked_up_once_until_its_index_changes,
        broker::bulk::any_number_is_changed_and_deleted_in_batches,
        broker::bulk::large_documents_are_changed_in_smaller_batches,
        broker::bulk::an_index_is_waited_for_and_its_end_is_told,
        broker::wire::a_repeated_call_answers_what_the_first_has_done,
        broker::wire::what_was_revoked_is_not_read_as_it_was,
        broker::manifests::a_manifest_declares_collections_and_asks_for_access,
        broker::manifests::what_a_manifest_cannot_have_is_told_and_the_rest_is_done,
        broker::manifests::a_data_client_does_what_services_know_it_for,
        broker::audit::every_operation_is_written_down,
        broker::audit::a_trail_is_selected_from_in_pages_and_verified,
    ]
}

/// Large messages, and the retention of messages.
fn mailboxes() -> Vec<(&'static str, Case)> {
    cases![
        messages::mailbox::messages_come_in_the_order_of_their_arrival,
        messages::mailbox::each_message_goes_to_one_of_many_consumers,
        messages::mailbox::a_claim_that_runs_out_is_lost,
        messages::mailbox::a_claim_can_be_extended_and_ends_with_its_lease,
        messages::mailbox::overwriting_or_deleting_a_message_ends_its_claim,
        messages::mailbox::a_message_that_is_given_back_comes_again_after_its_delay,
        messages::mailbox::dead_letters_are_listed_and_put_back,
        messages::mailbox::a_hop_is_one_transaction,
        messages::mailbox::a_key_against_duplicates_outlives_its_message,
        messages::mailbox::a_full_mailbox_refuses_senders_if_it_is_told_to,
        messages::mailbox::a_retry_gets_the_answer_of_its_lost_attempt,
        messages::mailbox::attempts_of_one_receive_that_overlap_get_the_same_message,
        messages::mailbox::a_full_mailbox_drops_the_first_messages_of_a_batch,
        messages::mailbox::the_claims_of_an_ended_lease_come_before_later_messages,
        messages::mailbox::a_large_message_is_delivered_like_any_other,
        messages::mailbox::mailboxes_are_listed_and_watched,
        messages::mailbox::requests_are_checked,
    ]
}

fn large_messages() -> Vec<(&'static str, Case)> {
    cases![
        messages::large::what_is_stored_in_chunks_is_read_back,
        messages::large::the_largest_message_is_taken_and_goes_again,
        messages::large::chunks_may_come_in_any_order_to_any_node,
        messages::large::each_mistake_has_its_own_error_and_changes_nothing,
        messages::large::what_is_overwritten_or_deleted_leaves_no_chunks,
        messages::large::a_message_that_goes_while_it_is_read_is_never_a_mix,
        messages::large::an_upload_that_is_broken_off_leaves_nothing,
        messages::large::a_repeated_upload_is_answered_as_the_first,
        messages::large::a_transaction_takes_no_large_message,
        messages::retention::a_rule_is_kept_listed_and_deleted,
        messages::retention::rules_are_checked,
        messages::retention::of_too_many_messages_the_oldest_go,
        messages::retention::messages_that_are_too_old_go,
    ]
}

fn members() -> Vec<(&'static str, Case)> {
    cases![
        cluster::members::the_leader_knows_of_all,
        cluster::members::who_is_no_member_cannot_be_changed,
        cluster::members::ids_and_addresses_are_checked,
        cluster::members::only_an_empty_node_that_waits_is_added,
        cluster::members::an_address_leads_to_the_node_that_it_is_for,
        cluster::members::the_last_voter_stays_and_the_lead_goes_round,
    ]
}

/// Transactions that the client sends as a whole, and open transactions of the client.
fn transactions() -> Vec<(&'static str, Case)> {
    cases![
        transactions::one_call::a_transaction_changes_all_kinds_at_one_revision,
        transactions::one_call::a_precondition_that_does_not_hold_changes_nothing,
        transactions::one_call::one_of_many_wins,
        transactions::one_call::bad_changes_are_refused_with_their_place,
        transactions::open::a_transaction_reads_its_own_writes,
        transactions::open::lists_show_what_was_written,
        transactions::open::reads_show_one_revision,
        transactions::open::what_others_changed_is_a_conflict,
        transactions::open::one_that_does_not_commit_changes_nothing,
        transactions::open::a_lost_race_is_run_again,
        transactions::group_logs::an_entry_is_appended_together_with_other_changes,
        transactions::group_logs::a_log_is_read_as_the_transaction_leaves_it,
        transactions::group_logs::what_others_append_to_what_was_listed_is_a_conflict,
    ]
}

fn interactive_transactions() -> Vec<(&'static str, Case)> {
    cases![
        transactions::failed_writes::an_interactive_transaction_is_not_committed_after_a_failure,
        transactions::failed_writes::the_leader_remembers_that_there_was_no_room,
        transactions::failed_writes::a_transaction_in_the_client_is_not_committed_after_a_failure,
        transactions::interactive::its_own_writes_are_read_and_committed_at_one_revision,
        transactions::interactive::writes_follow_each_other_as_outside,
        transactions::interactive::namespaces_are_created_in_a_transaction,
        transactions::interactive::a_namespace_that_others_filled_refuses_the_commit,
        transactions::interactive::a_serializable_one_reads_one_revision,
        transactions::interactive::what_others_changed_aborts_by_name,
        transactions::interactive::what_was_not_read_does_not_abort,
        transactions::interactive::read_committed_checks_what_writes_were_decided_on,
        transactions::interactive::a_rollback_leaves_nothing,
        transactions::interactive::names_that_mean_nothing_are_refused,
        transactions::interactive::calls_that_cannot_belong_are_refused_by_name,
        transactions::interactive::a_transaction_ends_when_its_time_is_over,
        transactions::interactive::open_transactions_are_bounded,
        transactions::interactive::what_a_transaction_holds_is_bounded,
        transactions::interactive::a_repeated_commit_answers_as_the_first,
        transactions::interactive::a_repeated_call_in_a_transaction_is_done_once,
        transactions::interactive::a_transaction_is_reached_through_every_node,
        transactions::interactive::a_transaction_is_whose_it_is,
        transactions::interactive::many_transfers_at_once_keep_the_sum,
        transactions::interactive::calls_of_one_transaction_wait_for_each_other,
        transactions::interactive::queries_see_what_waits_and_are_checked,
        transactions::interactive::a_commit_heeds_its_fence,
        transactions::interactive_documents::documents_of_several_collections_are_written_together,
        transactions::interactive_documents::a_document_is_changed_and_shown_in_a_transaction,
        transactions::interactive_documents::a_rollback_leaves_no_document,
        transactions::interactive_documents::what_others_changed_of_documents_aborts,
        transactions::interactive_documents::constraints_hold_across_collections,
        transactions::interactive_documents::a_document_that_belongs_to_another_by_now_stays,
        transactions::interactive_documents::what_a_refusal_has_shown_must_still_be_so,
        transactions::interactive_edge_cases::an_index_that_is_dropped_meanwhile_harms_nobody,
        transactions::interactive_edge_cases::a_namespace_that_others_change_ends_what_stands_on_it,
        transactions::interactive_edge_cases::pages_go_on_behind_what_was_changed,
        transactions::interactive_edge_cases::a_late_attempt_overwrites_nothing,
        transactions::interactive_edge_cases::attributes_of_what_was_deleted_do_not_come_back,
        transactions::interactive_edge_cases::what_is_not_committed_was_at_no_revision,
        transactions::interactive_edge_cases::fences_are_looked_at_when_the_call_is_made,
        transactions::interactive_edge_cases::a_long_list_counts_as_its_namespace,
        transactions::interactive_edge_cases::what_could_not_be_committed_is_refused_before,
    ]
}

fn kv() -> Vec<(&'static str, Case)> {
    cases![
        records::kv::a_repeated_write_answers_as_the_first,
        records::kv::a_repeated_write_of_many_keys_says_what_it_knows,
        records::kv::a_count_is_of_the_revision_that_is_asked_for,
        records::kv::namespaces_are_found_by_a_pattern,
    ]
}

fn query() -> Vec<(&'static str, Case)> {
    cases![
        records::query::conditions_like_mongodb_see_missing_fields_and_lists,
        records::query::values_are_found_by_what_is_in_them,
        records::query::numbers_are_compared_exactly,
        records::query::what_is_found_is_sorted,
        records::query::pages_of_a_query_show_one_revision_while_others_write,
        records::query::an_index_is_used_and_shown,
        records::query::every_write_keeps_the_indexes,
        records::query::an_index_that_is_created_while_others_write_misses_nothing,
        records::query::indexes_go_with_their_namespace,
        records::query::a_query_reads_in_every_mode_on_every_node,
        records::query::bad_queries_are_refused,
        records::query::filters_that_only_the_wire_can_carry_are_refused,
    ]
}

fn watch() -> Vec<(&'static str, Case)> {
    cases![
        records::watch::changes_come_in_order_with_what_was_before,
        records::watch::only_what_is_watched_is_told,
        records::watch::what_there_is_comes_first_without_gap_or_double,
        records::watch::what_there_is_may_be_nothing,
        records::watch::a_transaction_stays_together,
        records::watch::a_namespace_is_watched_by_its_name,
        records::watch::attributes_are_told_if_they_are_asked_for,
        records::watch::mesh_storage_is_watched_by_table,
        records::watch::the_topology_is_watched_as_its_history,
        records::watch::progress_tells_up_to_where_all_is_known,
        records::watch::what_cannot_be_watched_is_refused,
        records::watch::a_connection_has_so_many_watches_and_room_for_calls,
        records::watch::a_wait_that_is_given_up_loses_nothing,
        records::watch::many_watch_one_namespace,
        records::watch::attributes_that_go_with_a_deletion_are_told,
        records::watch::a_large_transaction_is_one_event_for_all,
    ]
}

/// Leases and locks.
fn leases() -> Vec<(&'static str, Case)> {
    cases![
        coordination::leases::a_lease_takes_along_what_is_attached_to_it,
        coordination::leases::a_lease_that_nobody_keeps_expires_with_all_its_keys,
        coordination::leases::a_lease_that_is_kept_outlives_its_time,
        coordination::leases::whoever_keeps_a_lease_is_told_when_it_is_gone,
        coordination::leases::many_leases_are_kept_at_one_revision,
        coordination::leases::leases_are_listed_in_pages,
        coordination::leases::what_is_overwritten_without_a_lease_stays,
        coordination::leases::a_lease_holds_so_many_keys_and_no_more,
        coordination::leases::the_heaviest_lease_goes_at_once,
        coordination::leases::keys_of_a_cleared_namespace_are_no_longer_held,
        coordination::leases::what_is_wrong_with_a_lease_is_named,
        coordination::leases::a_repeated_grant_answers_as_the_first,
        coordination::leases::what_is_attached_already_counts_once,
        coordination::leases::keys_are_attached_in_transactions,
        coordination::locks::a_lock_is_given_on_in_turn,
        coordination::locks::trying_takes_a_lock_or_leaves_nothing,
        coordination::locks::who_gives_up_leaves_nothing_behind,
        coordination::locks::a_lock_is_let_go_by_its_own_lease_only,
        coordination::locks::a_write_with_a_token_needs_the_lock,
        coordination::locks::only_writes_take_a_fence,
        coordination::locks::what_is_wrong_with_a_lock_is_named,
        coordination::locks::a_holder_that_vanishes_is_followed_by_the_next,
        coordination::locks::a_holder_is_told_that_its_lock_is_lost,
        coordination::locks::locks_and_queues_outlive_a_change_of_the_leader,
        coordination::locks::what_is_done_under_a_lock_is_done_one_after_the_other,
        coordination::locks::a_leader_is_elected_seen_and_followed,
        coordination::locks::waiting_can_be_given_up_and_has_no_end,
        coordination::locks::leases_and_locks_of_a_fenced_client_heed_the_fence,
    ]
}

fn consensus_log() -> Vec<(&'static str, Case)> {
    cases![
        records::consensus_log::a_group_keeps_its_entries_in_order,
        records::consensus_log::a_position_is_taken_once,
        records::consensus_log::a_range_is_deleted_whole,
        records::consensus_log::a_range_that_ends_at_zero_is_what_it_says,
        records::consensus_log::an_application_entry_stands_in_the_raft_log,
        records::consensus_log::entries_that_are_appended_together_have_places_of_their_own,
        records::consensus_log::the_raft_log_shows_what_was_written,
        records::consensus_log::bad_log_entries_are_refused,
    ]
}

fn presence() -> Vec<(&'static str, Case)> {
    cases![
        records::presence::a_join_ties_lease_state_and_node_together,
        records::presence::a_second_join_replaces_and_fences_the_first,
        records::presence::a_node_that_goes_takes_its_presence_along,
        records::presence::a_presence_that_is_not_renewed_expires,
        records::presence::a_repeated_join_answers_as_the_first,
        records::presence::joins_and_reports_are_checked,
        records::presence::link_reports_are_no_changes_of_the_topology,
        records::presence::a_report_that_differs_little_is_not_stored,
        records::presence::paths_go_over_what_is_observed_up,
        records::presence::local_paths_follow_every_change,
        records::presence::a_failure_to_apply_is_shown_and_stops_the_confirmation,
        records::presence::a_change_that_waits_holds_up_only_its_own_mesh,
        records::presence::nothing_gets_in_the_way_of_a_rollback,
    ]
}

fn topology() -> Vec<(&'static str, Case)> {
    cases![
        records::topology::a_seeded_mesh_has_the_defaults_of_the_tables,
        records::topology::names_are_unique_and_nothing_changes_if_one_is_taken,
        records::topology::who_may_join_is_the_mesh_s_to_say,
        records::topology::routes_connect_nodes_of_one_mesh_once,
        records::topology::a_node_that_goes_takes_its_routes_along,
        records::topology::a_region_that_goes_leaves_its_nodes,
        records::topology::nodes_are_checked,
        records::topology::a_whole_mesh_is_applied_as_one_change,
        records::topology::what_is_wrong_in_a_specification_is_named_with_its_place,
        records::topology::a_rollback_restores_exactly,
        records::topology::an_unconfirmed_change_is_rolled_back,
        records::topology::a_large_change_waits_only_if_there_is_a_way_back,
        records::topology::while_a_change_waits_others_are_refused,
        records::topology::a_node_stays_in_its_region_unless_told_otherwise,
        records::topology::who_has_applied_a_revision_is_known,
        records::topology::a_storage_node_knows_whom_it_serves,
        records::topology::a_repeated_attempt_founds_one_mesh,
        records::topology::a_repeated_attempt_joins_once,
        records::topology::regions_are_changed_and_listed,
        records::topology::conflicting_changes_leave_no_dangling_route,
        transactions::interactive_topology::changes_of_the_topology_go_with_other_records,
        transactions::interactive_topology::changes_follow_each_other_in_a_transaction,
        transactions::interactive_topology::who_was_faster_aborts_it_by_name,
        transactions::interactive_topology::what_cannot_wait_for_a_commit_is_refused,
    ]
}

/// A lifetime that a case can wait out, and that still outlasts a few calls on a busy machine.
const SHORT_TTL: std::time::Duration = std::time::Duration::from_secs(5);

/// A name that no other case and no other run uses, so that cases can share a cluster.
pub fn unique(name: &str) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{name}-{}-{}-", process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// A plain gRPC connection to the leader, without the client and its retries.
pub async fn leader(client: &Client) -> harness::Wire {
    let status = client.cluster().status(false).await.unwrap();
    let leader = status.members.iter().find(|member| member.leader).expect("a leader");
    harness::wire(&leader.client_address).await
}

/// Opens a session in which the test numbers its calls itself.
pub async fn session(wire: &harness::Wire) -> u64 {
    let opened = SessionClient::new(wire.clone()).open_session(OpenSessionRequest { ttl_ms: 0 }).await.unwrap();
    opened.into_inner().session
}

/// A client for large changes, whose attempts do not time out on a busy machine. The answer to such a change is too large to be kept
/// for a retry.
pub fn patient(client: &Client) -> Client {
    client.clone().with_deadline(std::time::Duration::from_mins(1))
}

/// The field of an `InvalidArgument` error.
pub fn invalid_field<T: Debug>(answer: Result<T>) -> String {
    match answer {
        Err(Error::InvalidArgument { field, .. }) => field,
        other => panic!("not an InvalidArgument: {other:?}"),
    }
}

/// Asserts that the error is `NotFound` for this name.
pub fn assert_missing<T: Debug>(answer: Result<T>, kind: &'static str, name: &str) {
    match answer {
        Err(error) => assert_eq!(error, Error::NotFound { kind, name: name.into() }),
        Ok(found) => panic!("there is a {kind} {name}: {found:?}"),
    }
}
