//! The two messages between peers whose frozen shapes differ from openraft's, and their conversions.

use std::fmt;

use openraft::raft::{AppendError, AppendResult, StreamAppendError, StreamAppendResult};

use crate::types::{LogId, StoredVote, TypeConfig, Vote, position_of};

/// A follower's response to an append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Appended {
    /// All entries are in its log.
    Success,
    /// The entries up to this one are in its log.
    PartialSuccess(Option<LogId>),
    /// Its log lacks the entry before those of the append.
    Conflict,
    /// It has a higher vote than the sender.
    HigherVote(Vote),
}

impl Appended {
    /// Whether this is [`Appended::Success`].
    pub fn is_success(&self) -> bool {
        *self == Self::Success
    }

    /// Whether this is [`Appended::Conflict`].
    pub fn is_conflict(&self) -> bool {
        *self == Self::Conflict
    }

    /// Converts the response to openraft's result, for an append of the entries after `previous`, up to `last`. A
    /// conflict without a previous entry acknowledges nothing.
    pub fn into_stream_result(self, previous: Option<LogId>, last: Option<LogId>) -> StreamAppendResult<TypeConfig> {
        match self {
            Self::Success => Ok(last),
            // The follower may have later entries already.
            Self::PartialSuccess(matched) => Ok(matched.min(last)),
            Self::Conflict => previous.map_or(Ok(None), |previous| Err(StreamAppendError::Conflict(previous))),
            Self::HigherVote(vote) => Err(StreamAppendError::HigherVote(vote)),
        }
    }

    /// Converts openraft's result of an append to the response.
    pub(crate) fn of(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(matched) => Self::PartialSuccess(matched),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl From<StreamAppendResult<TypeConfig>> for Appended {
    fn from(result: StreamAppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(rejection) => Self::of(Err(rejection.into())),
        }
    }
}

impl fmt::Display for Appended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Success => write!(f, "accepted"),
            Self::PartialSuccess(matched) => {
                write!(f, "accepted up to {}", matched.map(position_of).unwrap_or_default())
            }
            Self::Conflict => write!(f, "conflict"),
            Self::HigherVote(vote) => write!(f, "higher vote {vote}"),
        }
    }
}

/// A request for a vote, or a pre-vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    /// The vote that the candidate requests.
    pub vote: Vote,
    /// The last entry of the candidate's log.
    pub last_log_id: Option<LogId>,
    /// Whether the leader of the previous term has asked the candidate to stand.
    pub leadership_transfer: bool,
}

impl VoteRequest {
    /// A request in an ordinary election.
    pub fn new(vote: Vote, last_log_id: Option<LogId>) -> Self {
        Self { vote, last_log_id, leadership_transfer: false }
    }

    /// Whether the leader with this vote has asked the candidate to stand, and so no longer relies on its lease.
    ///
    /// The message need not name that leader: its successor stands in the next term, and a term has only one leader.
    pub(crate) fn is_authorised_by(&self, leader: StoredVote) -> bool {
        let is_next_term = leader.term.checked_add(1) == Some(StoredVote::from(self.vote).term);
        self.leadership_transfer && leader.committed && is_next_term
    }

    pub(crate) fn of(request: &openraft::raft::VoteRequest<TypeConfig>) -> Self {
        let leadership_transfer = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last_log_id: request.last_log_id, leadership_transfer }
    }

    /// Converts it to openraft's request, at a voter whose current vote is `local_vote`.
    pub(crate) fn for_voter(&self, local_vote: Vote) -> openraft::raft::VoteRequest<TypeConfig> {
        let leadership_transfer_from = self.is_authorised_by(local_vote.into()).then_some(local_vote);
        openraft::raft::VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from }
    }
}

impl fmt::Display for VoteRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = self.last_log_id.map(position_of).unwrap_or_default();
        let context = if self.leadership_transfer { ", in a leadership transfer" } else { "" };
        write!(f, "{} with a log up to {last}{context}", self.vote)
    }
}
