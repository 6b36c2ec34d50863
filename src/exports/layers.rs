//! The released paths of `meshstore_domain`. They are internal, so this list does not grow.

pub use meshstore_domain::{
    AffectedCollection, AffectedCollection as Reached, Meaning, Write, WriteResult as Decided, WriteResult, page_limit,
};

pub mod audit {
    pub use meshstore_domain::audit::{
        record_batch as gathered, record_batch, strip_result, strip_result as without, truncate as cut, truncate,
    };

    pub mod list {
        pub use meshstore_domain::audit::list::{List, request};
        pub use meshstore_domain::compat::audit_list as list;
    }

    pub mod seal {
        pub use meshstore_domain::audit::seal::Seals;
    }

    pub mod verify {
        pub use meshstore_domain::audit::verify::{Part, part};
    }
}

pub mod backups {
    pub use meshstore_domain::backups::{
        Backup, Backup as Made, CLAIM_MS, Due, Failures as Failed, Failures, Ledger, Trial, claim, finish, renew,
    };
}

pub mod consensus_log {
    pub use meshstore_domain::consensus_log::{List, append, application, application_entry, delete, get, list};
}

pub mod documents {
    pub use meshstore_domain::documents::has_application_rules;

    pub use crate::layers::documents::access::requests;
    pub use crate::layers::documents::collection::{growth, usage, usage as room};
    pub use crate::layers::documents::read::{query_shape, related};

    pub mod access {
        pub use meshstore_domain::documents::access::{
            Actor, Grants, grant, grants, may, owner_permission as owned, owner_permission, revoke_grant,
            service_permissions as held, service_permissions,
        };
        pub use meshstore_domain::documents::compat::revoke;

        pub mod requests {
            pub use meshstore_domain::documents::access::requests::{Decision, Requests, decide_request, requests};
            pub use meshstore_domain::documents::compat::decide;
        }
    }

    pub mod aggregate {
        pub use meshstore_domain::documents::aggregate::Aggregation;
    }

    pub mod collection {
        pub use meshstore_domain::documents::collection::{
            Collection, Declared, List, declare_collection, drop, has_datetime_fields,
            has_datetime_fields as holds_moments, list, show, swap_names,
        };
        pub use meshstore_domain::documents::compat::{declare, swap};

        pub mod growth {
            pub use meshstore_domain::documents::collection::growth::{
                DAY_MS, all, is_due, sample, size_history, size_history as sized,
            };
        }

        pub mod usage {
            pub use meshstore_domain::documents::collection::usage::{added, documents_of};
        }
    }

    pub mod index {
        pub use meshstore_domain::documents::index::Build;
    }

    pub mod manifest {
        pub use meshstore_domain::documents::manifest::{Manifest, apply};
    }

    pub mod migration {
        pub use meshstore_domain::documents::migration::{Migrate, Rules, begin, list, steer, text, undo};
    }

    pub mod read {
        pub use meshstore_domain::documents::compat::{check_still, count, distinct, get};
        pub use meshstore_domain::documents::read::{
            Search, count_documents, distinct_values, documents_of, get_document, misfits, recheck_access, search,
            typed_fields, typed_fields_within,
        };

        pub mod query_shape {
            pub use meshstore_domain::documents::read::query_shape::{
                of_filter, of_sort, suggested_index, suggested_index as wanted,
            };
        }

        pub mod related {}
    }

    pub mod retention {
        pub use meshstore_domain::documents::retention::{
            Policy, SCOPE, all, authorize_archive_access as archived_of, authorize_archive_access, clear, find, set,
            show,
        };

        pub use crate::layers::documents::retention::expiry as due;

        pub mod expiry {
            pub use meshstore_domain::documents::compat::look;
            pub use meshstore_domain::documents::retention::expiry::{
                Deletion, DocumentToDelete, DocumentToDelete as Going, ExpiredDocument as Due, ExpiredDocument,
                MAX_BATCH, MAX_BATCH as TOGETHER, MAX_SCANNED as LOOKED, MAX_SCANNED, ScanResult as Part, ScanResult,
                delete, scan,
            };
        }
    }

    pub mod write {
        pub use meshstore_domain::documents::compat::{answered, delete, insert, replace};
        pub use meshstore_domain::documents::write::{
            CHANGED_BYTES, Inserts, Replacement, delete_documents, deleted_count as deleted, deleted_count,
            find_and_update, insert_documents, may_delete_hidden as hides, may_delete_hidden,
            modified_from_outcome as modified_before, modified_from_outcome, replace_document, returned_document,
            update,
        };
    }
}

pub mod erasure {
    pub use meshstore_domain::erasure::{Begun, Erase, Erasure, Order, Stage, begin, note_rewritten};
}

pub mod history {
    pub use meshstore_domain::history::{
        Trim, begin_in, changes, check_limits, compact, compact_in, covering, keep, of_namespace, revision_at, show,
        stop,
    };
}

pub mod json {
    pub use meshstore_domain::json::{DEPTH, check, check_depth, check_object, check_readable, is_same, merge};
}

pub mod kv {
    pub mod counter {
        pub use meshstore_domain::kv::counter::{Increment, increment, sum};
    }

    pub mod expiry {
        pub use meshstore_domain::kv::expiry::remaining;
    }

    pub mod index {
        pub use meshstore_domain::kv::index::{create, drop, list};

        pub mod build {
            pub use meshstore_domain::kv::index::build::Build;
        }
    }

    pub mod namespace {
        pub use meshstore_domain::kv::namespace::{
            List, Namespace, check_name, clear, create, delete, list, matching, modify, own_rules, show,
        };
    }

    pub mod query {
        pub use meshstore_domain::kv::query::{Search, count, search};
    }

    pub mod raw {
        pub use meshstore_domain::kv::raw::{Raw, is_record_of, record_key, scope, scope_in, value};
        pub use meshstore_domain::lease::of_record as lease;
    }

    pub mod read {
        pub use meshstore_domain::compat::kv_get as get;
        pub use meshstore_domain::kv::read::{
            List, count, get_entry, get_many, has, history, list, metadata, values_of,
        };
    }

    pub mod swap {
        pub use meshstore_domain::kv::swap::swap;
    }

    pub mod write {
        pub use meshstore_domain::compat::{kv_restore as restore, kv_set_attributes as set_attributes};
        pub use meshstore_domain::kv::write::{
            Deletes, Sets, delete, restore_version, set, set_expiring, update_attributes,
        };
    }
}

pub mod large_deletion {
    pub use meshstore_domain::large_deletion::{RAISE_LIMITS, check_size, is_needed, is_supported};
}

pub mod lease {
    pub use meshstore_domain::compat::lease_grant as grant;
    pub use meshstore_domain::lease::{
        Attachments, List, affected_owners, check_exists, create, create_for_any_time, find, find_foreign,
        find_foreign as foreign, generate_id, generate_id as id_from, id_of_key, keep_alive, keys, list, revoke,
    };
    pub use meshstore_domain::lease_keys::{show, update_counters as noted, update_counters};
}

pub mod lock {
    pub use meshstore_domain::lock::{
        Claim, ClaimStatus, ClaimStatus as Standing, SCOPE, acquire, check_fence, guard, holder, is_due, release, show,
    };
}

pub mod mesh {
    pub mod config {
        pub use meshstore_domain::mesh::config::{delete, get, list_keys, save};
    }

    pub mod large {
        pub use meshstore_domain::mesh::large::{
            Assembled, Assembly, Content, Reclaim, UploadId, abandon, begin, chunk, chunk_of, finish, get, is_open,
        };
    }

    pub mod mailbox {
        pub use meshstore_domain::mesh::mailbox::{check_mailbox, enqueue, stores_messages};

        pub mod backfill {
            pub use meshstore_domain::mesh::mailbox::backfill::{is_done, step};
        }

        pub mod dead_letters {
            pub use meshstore_domain::mesh::mailbox::dead_letters::{List, list, redrive};
        }

        pub mod receive {
            pub use meshstore_domain::mesh::mailbox::receive::{
                ClaimSurvey, Selection, check, claim, generate_token, has_ended, next_due_ms, requeue, resume, survey,
            };
        }

        pub mod send {
            pub use meshstore_domain::mesh::mailbox::send::{Outbox, call_id};
        }

        pub mod settings {
            pub use meshstore_domain::mesh::mailbox::settings::{configure, effective};
        }

        pub mod settle {
            pub use meshstore_domain::mesh::mailbox::settle::{Claims, ack, changes, extend, nack};
        }

        pub mod status {
            pub use meshstore_domain::mesh::mailbox::status::{List, Now, list, show, totals};
        }
    }

    pub mod message {
        pub use meshstore_domain::mesh::message::{List, Parties, check_replaced, delete, get, list, store};
    }

    pub mod node_state {
        pub use meshstore_domain::mesh::node_state::{delete, get, list, save};
    }

    pub mod retention {
        pub use meshstore_domain::mesh::retention::{Trim, delete, get, list, set, update};
    }

    pub mod route {
        pub use meshstore_domain::mesh::route::{delete, get, list, save};
    }

    pub mod state {
        pub use meshstore_domain::mesh::state::{delete, get, list, put};
    }

    pub mod transaction {
        pub use meshstore_domain::mesh::transaction::write;
    }
}

pub mod policy {
    pub use meshstore_domain::policy::{
        Grants, delete_role, effective_rules, effective_rules as held, grant, grants, grants_to, is_operator, put_role,
        revoke, role, roles, rules_with_roles, store_role, unchanged,
    };

    pub mod quota {
        pub use meshstore_domain::compat::check_room;
        pub use meshstore_domain::policy::quota::{
            Usage, all, check_capacity, delete, for_principal, for_principal as of, put,
        };
    }

    pub mod users {
        pub use meshstore_domain::policy::users::{
            LOGIN_REQUIRED, PasswordVerifier, ROOT, User, delete, find, is_login_required, names, principal, put,
            require_login,
        };
    }
}

pub mod presence {
    pub use meshstore_domain::presence::{Join, Reporter, end_before, join, node_of_key, report_revision, show};

    pub mod graph {
        pub use meshstore_domain::presence::graph::{paths, read};
    }

    pub mod links {
        pub use meshstore_domain::presence::links::{Reported, report};
    }
}

pub mod query {
    pub use meshstore_domain::query::{Document, Field};

    pub use crate::model::numbers::decimal;

    pub mod filter {
        pub use meshstore_domain::query::filter::{Check, Matcher, Test, check};
    }

    pub mod order {
        pub use meshstore_domain::query::order::{
            By, INDEXED_LENGTH, INDEXED_LENGTH as KEPT, IndexedValue as Held, IndexedValue, NULL, component,
            decode_entry, decode_entry as held, directed, key, text_prefix, type_bounds,
        };
    }

    pub mod value {
        pub use meshstore_domain::query::value::{Segment, Value, find, path};
    }
}

pub mod refusal {
    pub use meshstore_domain::refusal::{describe, describe as described};
}

pub mod registry {
    pub use meshstore_domain::registry::{Stamp, prepare, rebuild};

    pub use crate::layers::registry::action as act;

    pub mod action {
        pub use meshstore_domain::compat::registry_act as act;
        pub use meshstore_domain::registry::action::apply;
    }

    pub mod contract {
        pub use meshstore_domain::compat::{registry_follow as follow, registry_push as push};
        pub use meshstore_domain::registry::contract::{
            adopt_defaults, defaults, push_version, set_defaults, set_settings, settings,
        };
    }

    pub mod entry {
        pub use meshstore_domain::compat::{
            registry_act_on_item as act, registry_create_item as create, registry_delete_item as delete,
        };
        pub use meshstore_domain::registry::entry::{apply_action, create_item, delete_item};
    }

    pub mod exact {
        pub use meshstore_domain::registry::exact::{parsed, written};
    }

    pub mod odcs {
        pub use meshstore_domain::registry::odcs::Odcs;

        pub mod layout {
            pub use meshstore_domain::registry::odcs::layout::{id, is_v2 as is_older, is_v2, to_v3, to_v3 as today};
        }

        pub mod personal {
            pub use meshstore_domain::registry::odcs::personal::{
                contains_personal_data, contains_personal_data as is_in, is_marked_personal,
                is_marked_personal as is_said,
            };
        }
    }

    pub mod read {
        pub use meshstore_domain::compat::{
            registry_diff as diff, registry_get as get, registry_list as list, registry_search as search,
            registry_statistics as statistics,
        };
        pub use meshstore_domain::registry::read::{
            diff_versions, get_item, ids, list_items, search_contracts, validation_statistics,
        };
    }
}

pub mod topology {
    pub use meshstore_domain::topology::{Draft, apply, check_note, passes_pending_change};

    pub use crate::layers::topology::read as show;

    pub mod applied {
        pub use meshstore_domain::topology::applied::{
            Report, check_reached, progress, report, reports, set_local_identity,
        };
    }

    pub mod change {
        pub use meshstore_domain::compat::{
            topology_add_route as add_route, topology_delete_route as delete_route,
            topology_modify_route as modify_route,
        };
        pub use meshstore_domain::topology::change::{
            Ids, add_region, create_route, delete_mesh, delete_region, join_key_hash, join_mesh, modify_mesh,
            modify_node, modify_region, remove_node, remove_route, seed_mesh, update_route,
        };
    }

    pub mod confirm {
        pub use meshstore_domain::topology::confirm::{
            CONFIRM_MAX_MS, CONFIRM_MIN_MS, check_no_failures, check_time, confirm, overdue, pending, pending_for,
            reject, rollback,
        };
    }

    pub mod history {
        pub use meshstore_domain::topology::history::{
            List, diff, is_entry, last_change_of, list, uncommitted_edits as told, uncommitted_edits,
        };
    }

    pub mod read {
        pub use meshstore_domain::topology::read::{
            List, by_name, changed_revision, get, list, list_nodes, local_identity, routes_for_node, topology,
        };
    }
}

pub mod transaction {
    pub use meshstore_domain::compat::{transaction_conflict as conflict, transaction_refused as refused};
    pub use meshstore_domain::transaction::{Transaction, bytes_of, commit_error, describe_conflict};
}

pub mod watch {
    pub use meshstore_domain::watch::{
        Part, Subscription as Lens, Subscription, TopologyReplay as Past, TopologyReplay,
    };
}

pub mod yaml {
    pub use meshstore_domain::yaml::{document, json, read, to_string, to_string as written};
}
