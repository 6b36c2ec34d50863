//! The contract of the trait `Storage`: one set of cases, run on every backend and on every kind of cluster.

mod backends;
pub mod cases;
mod example;
mod expiry;
mod indexes;
mod javascript;
mod moving;
mod options;
#[cfg(feature = "sqlite")]
mod sqlite;
mod through;
mod transactions;
mod typed;

pub use through::Through;

/// Declares a module `$run` with a test for each case, which the function of that name runs. Further cases may follow.
macro_rules! storage_tests {
    ($run:ident $(, $module:ident::$case:ident)*) => {
        mod $run {
            use crate::contract::storage::{declare_tests, general_cases, history_and_index_cases};

            general_cases!(declare_tests $run);
            history_and_index_cases!(declare_tests $run);
            declare_tests!($run: $($module::$case,)*);
        }
    };
}
use storage_tests;

macro_rules! declare_tests {
    ($run:ident: $($module:ident::$case:ident,)*) => {
        $(
            #[test]
            fn $case() {
                super::$run(|storage| Box::pin(crate::contract::storage::$module::$case(storage)));
            }
        )*
    };
}
use declare_tests;

/// Invokes a macro with an argument and the cases that need history or indexes.
macro_rules! history_and_index_cases {
    ($callback:ident $argument:ident) => {
        $callback! {
            $argument:
            cases::a_history_is_configured_checked_and_cleared,
            cases::the_configured_number_of_versions_is_retained,
            cases::a_namespace_without_history_keeps_none,
            cases::a_read_of_unretained_history_is_an_error,
            cases::a_history_of_large_values_comes_in_parts,
            options::a_backend_reports_its_capabilities,
            indexes::an_index_is_created_used_shown_and_dropped,
            indexes::an_invalid_index_is_refused,
            indexes::an_index_that_is_built_while_others_write_misses_nothing,
        }
    };
}
use history_and_index_cases;

/// Invokes a macro with an argument and the cases that hold on every backend.
macro_rules! general_cases {
    ($callback:ident $argument:ident) => {
        $callback! {
            $argument:
            cases::a_value_is_preserved_exactly_with_its_metadata,
            cases::the_default_namespace_always_exists,
            cases::a_write_creates_its_namespace_and_nothing_else_does,
            cases::the_same_key_is_a_separate_value_in_each_namespace,
            cases::deleting_a_missing_key_is_not_an_error,
            cases::a_batch_delete_is_atomic_or_per_key,
            cases::an_existing_value_is_overwritten_only_if_allowed,
            cases::a_failed_condition_changes_nothing,
            cases::attributes_are_merged_or_replaced,
            cases::several_values_are_read_at_one_revision,
            cases::a_batch_write_is_atomic,
            cases::a_per_key_batch_write_stores_the_valid_entries,
            cases::a_list_is_in_key_order_and_its_pattern_selects,
            cases::a_list_has_limit_offset_and_pages,
            cases::values_are_counted,
            cases::a_namespace_is_created_shown_listed_and_modified,
            cases::names_of_namespaces_are_checked,
            cases::a_non_empty_namespace_is_deleted_only_with_its_values,
            cases::a_full_namespace_refuses_more_data,
            cases::clearing_leaves_the_namespace,
            cases::keys_and_values_are_checked,
            cases::no_concurrent_increment_is_lost,
            cases::concurrently_created_namespaces_stay_distinct,
            options::batch_options_are_the_defaults_of_each_entry,
            options::attributes_are_returned_on_request,
            options::values_are_read_at_the_revision_of_a_list,
            options::values_are_queried_by_content,
            transactions::uncommitted_writes_are_visible_only_in_their_transaction,
            transactions::a_rolled_back_transaction_leaves_nothing,
            transactions::after_a_failed_write_the_rest_is_committed_only_on_demand,
            transactions::an_unmet_condition_does_not_prevent_the_commit,
            transactions::a_concurrent_change_aborts_a_serializable_transaction,
            expiry::an_expired_value_is_deleted_with_its_attributes,
            expiry::a_write_replaces_the_time_to_live,
            expiry::an_export_keeps_the_time_to_live,
            expiry::concurrent_increments_each_get_their_own_sum,
            expiry::an_increment_is_exact_and_needs_numbers,
            expiry::only_the_first_increment_sets_the_time_to_live,
            typed::typed_values_are_written_and_read_back,
            typed::a_type_mismatch_is_reported_with_its_path,
            typed::a_typed_write_keeps_the_fields_that_its_type_lacks,
            typed::concurrent_read_modify_writes_lose_no_update,
            typed::a_modification_may_delete_leave_or_refuse,
            moving::an_export_is_imported_exactly,
            moving::an_export_is_of_one_revision,
            moving::existing_keys_are_overwritten_skipped_or_stop_the_import,
            moving::an_incomplete_file_changes_nothing,
            moving::a_file_is_read_the_same_in_every_encoding,
            moving::a_refused_entry_is_reported_with_its_line,
            moving::a_namespace_moves_from_one_backend_to_another,
        }
    };
}
use general_cases;
