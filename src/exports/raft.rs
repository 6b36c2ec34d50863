//! The released paths of `meshstore_raft`. They are internal, so this list does not grow.

pub use crate::raft::consensus::{members, quorum_wait, runtime, vote_hold};
pub use crate::raft::log::{adapter as log_store, offline};
pub use crate::raft::monitor::{divergence, divergence as checks, followers, freshness, space};
pub use crate::raft::state_machine::snapshot;

pub mod consensus {
    pub use meshstore_raft::consensus::{
        Consensus, Leadership, LeadershipWatch, MetricsWatch, Raft, RaftStatus, Timing,
    };

    pub mod members {
        pub use meshstore_raft::consensus::members::Members;
    }

    pub mod quorum_wait {
        pub use meshstore_raft::consensus::quorum_wait::is_no_quorum;
    }

    pub mod runtime {
        pub use meshstore_raft::consensus::runtime::{MIN_RPC_TIMEOUT, PATIENCE, Runtime};
    }

    pub mod vote_hold {
        pub use meshstore_raft::consensus::vote_hold::VoteHold;
    }
}

pub mod log {
    pub use meshstore_raft::log::{Log, Options, Retirement, Statistics};

    pub mod adapter {
        pub use meshstore_raft::log::adapter::LogStore;
    }

    pub mod offline {
        pub use meshstore_raft::log::offline::{begin, look, members, open_read_only};
    }
}

pub mod monitor {
    pub mod divergence {
        pub use meshstore_raft::monitor::divergence::{Check, Checks, Diverged, Verdict, judge};
    }

    pub mod followers {
        pub use meshstore_raft::monitor::followers::Followers;
    }

    pub mod freshness {
        pub use meshstore_raft::monitor::freshness::{Freshness, Lead, whole_ms};
    }

    pub mod space {
        pub use meshstore_raft::monitor::space::{DiskUsage, Level, Room, Space};
    }
}

pub mod network {
    pub use meshstore_raft::network::{ConfirmStreams, Follows, Identity, Lane, PeerConnection, PeerNetwork, Peers};

    pub mod adapter {
        pub use meshstore_raft::network::adapter::{PeerConnection, PeerNetwork};
    }

    pub mod identity {
        pub use meshstore_raft::network::identity::{
            CLUSTER, FROM, FROM_DIRECTORY, FROM_PROCESS, Identity, Introduction, PREFIX, TO, TO_DIRECTORY, from_hex,
            hex,
        };
    }

    pub mod member_addresses {
        pub use meshstore_raft::network::member_addresses::{Moved, process_at};
    }

    pub mod peers {
        pub use meshstore_raft::network::peers::{Client, Lane, Peers, said, status_text};
    }

    pub mod snapshot {
        pub use meshstore_raft::network::snapshot::{SnapshotReader, SnapshotSource, pieces, served};
    }
}

pub mod peer {
    pub use meshstore_raft::peer::{
        Addresses, Admission, Adopt, Caller, Consensus, Group, IdentityLayer, Joined, Newcomer, NodeInfo, PeerParts,
        PeerService, Process, ProposalSink, ReadIndexSource, Scribe, SnapshotProvider, SnapshotReceiver,
        SnapshotResult, SnapshotSink, SnapshotStock, Standing, Stocked, Unformed,
    };

    pub mod check {
        pub use meshstore_raft::peer::check::{Caller, CheckIdentity, IdentityLayer, Process};
    }

    pub mod receive {
        pub use meshstore_raft::peer::receive::{SnapshotReceiver, SnapshotSink, into_sink};
    }
}

pub mod state_machine {
    pub use meshstore_raft::state_machine::{Machine, Observer, Progress, Snapshot, SnapshotData, SnapshotMeta};

    pub mod snapshot {
        pub use meshstore_raft::state_machine::snapshot::{Pieces, Receiver, Sink};
    }
}

pub mod types {
    pub use meshstore_raft::types::{
        Applied, Command, CommittedLeaderId, LeaderId, LogEntry, LogId, Member, Membership, NodeId, Payload, Position,
        Runtime, StoredMembers, StoredMembership, StoredMembershipAt, StoredVote, TypeConfig, Vote, log_id_of,
        membership_at_from_stored, membership_at_to_stored, membership_from_stored, membership_to_stored, position_of,
    };
}

pub mod wire {
    pub use meshstore_raft::wire::{
        Append, Appended, Ballot, Balloted, Installed, Snapshot, SnapshotHead, SnapshotMeta, Transfer, Transferred,
        VoteRequest, VoteResponse, answers, append, append_sum, appended, appended_sum, fetched, follows_sum,
        installed, lead, open_append, open_append_answer, open_appended, open_fetched, open_follows, open_installed,
        open_read_index, open_snapshot, open_state_hash, open_transfer, open_transferred, open_vote, open_voted,
        open_write, open_written, read_index_sum, set_lead, snapshot, state_hash_sum, transfer, transferred, vote,
        voted, write, written,
    };
}
