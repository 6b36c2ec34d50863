package meshstore

// Cause says more precisely than its kind why a call failed. It is empty if there is nothing to add.
type Cause string

// The causes of ErrUnavailable.
const (
	// CauseNoLeader: the node knows no leader.
	CauseNoLeader Cause = "NO_LEADER"
	// CauseNotLeader: the call needs the leader, and reached another node.
	CauseNotLeader Cause = "NOT_LEADER"
	// CauseNoQuorum: a majority of the voters cannot be reached.
	CauseNoQuorum Cause = "NO_QUORUM"
	// CauseStopping: the node is shutting down.
	CauseStopping Cause = "STOPPING"
	// CauseStarting: the node does not serve calls yet.
	CauseStarting Cause = "STARTING"
	// CauseUnknownCall: the node does not implement the call.
	CauseUnknownCall Cause = "UNKNOWN_CALL"
	// CauseUnreachable: no connection could be made.
	CauseUnreachable Cause = "UNREACHABLE"
)

// The causes of ErrResourceExhausted.
const (
	// CauseOverloaded: the node has more calls than it can serve.
	CauseOverloaded Cause = "OVERLOADED"
	// CauseDiskFull: a node is short of disk space.
	CauseDiskFull Cause = "DISK_FULL"
	// CauseQuota: a quota is exceeded.
	CauseQuota Cause = "QUOTA"
	// CauseMailboxFull: the receiver's mailbox is full, and refuses senders.
	CauseMailboxFull Cause = "MAILBOX_FULL"
	// CauseOutboxFull: the engine's outbox has reached its limit.
	CauseOutboxFull Cause = "OUTBOX_FULL"
)

// CauseLockHeld is the cause of a context.DeadlineExceeded for a lock that somebody else held until the deadline.
const CauseLockHeld Cause = "LOCK_HELD"

// CauseOf returns the cause of an error of this package, or "".
func CauseOf(err error) Cause { return asError(err).Cause }

// causeFrom returns "" for a name that this client does not know.
func causeFrom(name string) Cause {
	switch cause := Cause(name); cause {
	case CauseNoLeader, CauseNotLeader, CauseNoQuorum, CauseStopping, CauseStarting, CauseUnknownCall, CauseUnreachable,
		CauseOverloaded, CauseDiskFull, CauseQuota, CauseMailboxFull, CauseLockHeld:
		return cause
	}
	return ""
}
