//! The released paths of `meshstore_domain`. They are internal, so this list does not grow.

pub use meshstore_domain::{AffectedCollection, Decided, Meaning, Reached, Write, WriteResult, page_limit};

pub mod audit {
    pub use meshstore_domain::audit::{cut, gathered, record_batch, strip_result, truncate, without};

    pub mod list {
        pub use meshstore_domain::audit::list::{List, list, request};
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
        Backup, CLAIM_MS, Due, Failed, Failures, Ledger, Made, Trial, claim, finish, renew,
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
            Actor, Grants, grant, grants, held, may, owned, owner_permission, revoke, revoke_grant, service_permissions,
        };

        pub mod requests {
            pub use meshstore_domain::documents::access::requests::{
                Decision, Requests, decide, decide_request, requests,
            };
        }
    }

    pub mod aggregate {
        pub use meshstore_domain::documents::aggregate::Aggregation;
    }

    pub mod collection {
        pub use meshstore_domain::documents::collection::{
            Collection, Declared, List, declare, declare_collection, drop, has_datetime_fields, holds_moments, list,
            show, swap, swap_names,
        };

        pub mod growth {
            pub use meshstore_domain::documents::collection::growth::{
                DAY_MS, all, is_due, sample, size_history, sized,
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
        pub use meshstore_domain::documents::read::{
            Search, check_still, count, count_documents, distinct, distinct_values, documents_of, get, get_document,
            misfits, recheck_access, search, typed_fields, typed_fields_within,
        };

        pub mod query_shape {
            pub use meshstore_domain::documents::read::query_shape::{of_filter, of_sort, suggested_index, wanted};
        }

        pub mod related {}
    }

    pub mod retention {
        pub use meshstore_domain::documents::retention::{
            Policy, SCOPE, all, archived_of, authorize_archive_access, clear, find, set, show,
        };

        pub use crate::layers::documents::retention::expiry as due;

        pub mod expiry {
            pub use meshstore_domain::documents::retention::expiry::{
                Deletion, DocumentToDelete, Due, ExpiredDocument, Going, LOOKED, MAX_BATCH, MAX_SCANNED, Part,
                ScanResult, TOGETHER, delete, look, scan,
            };
        }
    }

    pub mod write {
        pub use meshstore_domain::documents::write::{
            CHANGED_BYTES, Inserts, Replacement, answered, delete, delete_documents, deleted, deleted_count,
            find_and_update, hides, insert, insert_documents, may_delete_hidden, modified_before,
            modified_from_outcome, replace, replace_document, returned_document, update,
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
        pub use meshstore_domain::kv::raw::{Raw, is_record_of, lease, record_key, scope, scope_in, value};
    }

    pub mod read {
        pub use meshstore_domain::kv::read::{
            List, count, get, get_entry, get_many, has, history, list, metadata, values_of,
        };
    }

    pub mod swap {
        pub use meshstore_domain::kv::swap::swap;
    }

    pub mod write {
        pub use meshstore_domain::kv::write::{
            Deletes, Sets, delete, restore, restore_version, set, set_attributes, set_expiring, update_attributes,
        };
    }
}

pub mod large_deletion {
    pub use meshstore_domain::large_deletion::{RAISE_LIMITS, check_size, is_needed, is_supported};
}

pub mod lease {
    pub use meshstore_domain::lease::{
        Attachments, List, affected_owners, check_exists, create, create_for_any_time, find, find_foreign, foreign,
        generate_id, grant, id_from, id_of_key, keep_alive, keys, list, noted, revoke, show, update_counters,
    };
}

pub mod lock {
    pub use meshstore_domain::lock::{
        Claim, ClaimStatus, SCOPE, Standing, acquire, check_fence, guard, holder, is_due, release, show,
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
        Grants, delete_role, effective_rules, grant, grants, grants_to, held, is_operator, put_role, revoke, role,
        roles, rules_with_roles, store_role, unchanged,
    };

    pub mod quota {
        pub use meshstore_domain::policy::quota::{
            Usage, all, check_capacity, check_room, delete, for_principal, of, put,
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
            By, Held, INDEXED_LENGTH, IndexedValue, KEPT, NULL, component, decode_entry, directed, held, key,
            text_prefix, type_bounds,
        };
    }

    pub mod value {
        pub use meshstore_domain::query::value::{Segment, Value, find, path};
    }
}

pub mod refusal {
    pub use meshstore_domain::refusal::{describe, described};
}

pub mod registry {
    pub use meshstore_domain::registry::{Stamp, prepare, rebuild};

    pub use crate::layers::registry::action as act;

    pub mod action {
        pub use meshstore_domain::registry::action::{act, apply};
    }

    pub mod contract {
        pub use meshstore_domain::registry::contract::{
            adopt_defaults, defaults, follow, push, push_version, set_defaults, set_settings, settings,
        };
    }

    pub mod entry {
        pub use meshstore_domain::registry::entry::{act, apply_action, create, create_item, delete, delete_item};
    }

    pub mod exact {
        pub use meshstore_domain::registry::exact::{parsed, written};
    }

    pub mod odcs {
        pub use meshstore_domain::registry::odcs::Odcs;

        pub mod layout {
            pub use meshstore_domain::registry::odcs::layout::{id, is_older, is_v2, to_v3, today};
        }

        pub mod personal {
            pub use meshstore_domain::registry::odcs::personal::{
                contains_personal_data, is_in, is_marked_personal, is_said,
            };
        }
    }

    pub mod read {
        pub use meshstore_domain::registry::read::{
            diff, diff_versions, get, get_item, ids, list, list_items, search, search_contracts, statistics,
            validation_statistics,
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
        pub use meshstore_domain::topology::change::{
            Ids, add_region, add_route, create_route, delete_mesh, delete_region, delete_route, join_key_hash,
            join_mesh, modify_mesh, modify_node, modify_region, modify_route, remove_node, remove_route, seed_mesh,
            update_route,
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
            List, diff, is_entry, last_change_of, list, told, uncommitted_edits,
        };
    }

    pub mod read {
        pub use meshstore_domain::topology::read::{
            List, by_name, changed_revision, get, list, list_nodes, local_identity, routes_for_node, topology,
        };
    }
}

pub mod transaction {
    pub use meshstore_domain::transaction::{
        Transaction, bytes_of, commit_error, conflict, describe_conflict, refused,
    };
}

pub mod watch {
    pub use meshstore_domain::watch::{Lens, Part, Past, Subscription, TopologyReplay};
}

pub mod yaml {
    pub use meshstore_domain::yaml::{document, json, read, to_string, written};
}
