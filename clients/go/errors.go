package meshstore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
)

// Error kinds, for use with errors.Is. A call that times out matches context.DeadlineExceeded, and one that is cancelled matches
// context.Canceled.
var (
	// ErrUnknownOutcome matches every error of a write that may have been executed, in addition to the error's own kind. A write
	// that fails with any other error has changed nothing.
	ErrUnknownOutcome = errors.New("outcome unknown")

	// ErrInvalidArgument: the request or a setting is invalid.
	ErrInvalidArgument = errors.New("invalid argument")
	// ErrNotFound: the resource to read or delete does not exist.
	ErrNotFound = errors.New("not found")
	// ErrAlreadyExists: the resource exists, and the call does not overwrite.
	ErrAlreadyExists = errors.New("exists already")
	// ErrConditionFailed: a precondition does not hold. Read the data again before deciding whether to retry.
	ErrConditionFailed = errors.New("condition failed")
	// ErrFenced: the write carried the fencing token of a lock or a presence that has ended.
	ErrFenced = errors.New("fenced")
	// ErrRefused: the stored data does not allow the change, or the handler of a request has failed.
	ErrRefused = errors.New("refused")
	// ErrConflict: data that the call depends on was modified concurrently. Retry the call.
	ErrConflict = errors.New("conflict")
	// ErrTransactionAborted: none of the transaction's writes were applied. Begin a new one.
	ErrTransactionAborted = errors.New("transaction aborted")
	// ErrUnauthenticated: the node does not accept the token or the certificate.
	ErrUnauthenticated = errors.New("unauthenticated")
	// ErrPermissionDenied: the caller lacks a grant.
	ErrPermissionDenied = errors.New("permission denied")
	// ErrViewTooOld: no node retains the page cursor's revision. Restart the listing.
	ErrViewTooOld = errors.New("view too old")
	// ErrNoLongerCovered: no node retains all changes after the revision. Restart the watch from the current state.
	ErrNoLongerCovered = errors.New("no longer covered")
	// ErrTooStale: no node is as fresh as the read mode requires.
	ErrTooStale = errors.New("too stale")
	// ErrUnavailable: no node can serve the call at the moment.
	ErrUnavailable = errors.New("unavailable")
	// ErrResourceExhausted: a node is overloaded, a quota is exceeded, or a resource is full.
	ErrResourceExhausted = errors.New("resource exhausted")
	// ErrFull is the ErrResourceExhausted that waiting does not resolve: a full mailbox, outbox, namespace, collection or disk.
	ErrFull = errors.New("full")
	// ErrSessionExpired: the session ended before the outcome of a write was known. Read the data to check whether the write was
	// executed.
	ErrSessionExpired = errors.New("session expired")
	// ErrClaimLost is the ErrNotFound for a delivery whose claim has ended. Another consumer may hold the message now.
	ErrClaimLost = errors.New("claim lost")
	// ErrLeaseLost: a lease has expired, or may have.
	ErrLeaseLost = errors.New("lease lost")
	// ErrUnexpected: a response that this client does not understand.
	ErrUnexpected = errors.New("unexpected response")
	// ErrClosed: the client, engine or lease was closed, or the runner has ended.
	ErrClosed = errors.New("closed")
)

// Error is the type of the errors of this package. Use errors.Is for the kind, and errors.As for the details.
type Error struct {
	// Kind is one of the Err variables, context.DeadlineExceeded or context.Canceled.
	Kind error
	// Cause narrows down an ErrUnavailable, an ErrResourceExhausted or a context.DeadlineExceeded. It may be empty.
	Cause Cause
	// Message describes the error for people. Its wording may change.
	Message string
	// MayHaveApplied is set if the write may have been executed, or may still be.
	MayHaveApplied bool
	// Field names the argument or setting of an ErrInvalidArgument.
	Field string
	// Resource and Name identify the resource that is missing or already exists, such as "state" and its key.
	Resource, Name string
	// RetryAfter is the retry delay that a node requests with ErrResourceExhausted.
	RetryAfter time.Duration

	// leader is the address of the leader, if the node named one.
	leader string
	// duplicate is what AsDuplicate returns.
	duplicate *Duplicate
	// status is the status as a node sent it; nil if the error arose in the client or in transit.
	status *status.Status
}

func (e *Error) Error() string {
	if e.MayHaveApplied {
		return e.Message + "; the write may have been applied"
	}
	return e.Message
}

// Unwrap returns Kind.
func (e *Error) Unwrap() error { return e.Kind }

// Is matches the sentinel errors that are derived from the error's details instead of its Kind.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrUnknownOutcome:
		return e.MayHaveApplied
	case ErrFull:
		return e.Kind == ErrResourceExhausted && e.RetryAfter >= maxDeadline
	case ErrClaimLost:
		return e.Kind == ErrNotFound && e.Resource == "claim"
	}
	return false
}

// GRPCStatus lets status.Code and status.FromError read the error.
func (e *Error) GRPCStatus() *status.Status {
	if e.status != nil && !e.MayHaveApplied {
		return e.status
	}
	code := codes.Unknown
	switch e.Kind {
	case context.DeadlineExceeded:
		code = codes.DeadlineExceeded
	case context.Canceled, ErrClosed:
		code = codes.Canceled
	}
	for _, reason := range reasons {
		if reason.kind == e.Kind && !e.MayHaveApplied {
			code = reason.code
		}
	}
	return status.New(code, e.Error())
}

// retryable reports whether the same call may succeed later.
func (e *Error) retryable() bool {
	switch e.Kind {
	case ErrConflict, ErrUnavailable, ErrUnknownOutcome, ErrTooStale, context.DeadlineExceeded:
		return true
	}
	return e.Kind == ErrResourceExhausted && !e.Is(ErrFull)
}

// isTransient reports whether an outage of the store can cause an error.
func isTransient(err error) bool {
	details := asError(err)
	return details.retryable() || details.MayHaveApplied || details.Is(ErrFull) || details.Kind == ErrSessionExpired ||
		details.Kind == ErrUnexpected
}

// isLoss reports whether an error says that the caller's presence, lock or lease has ended.
func isLoss(err error) bool {
	details := asError(err)
	return details.Kind == ErrFenced || details.Kind == ErrNotFound && details.Resource == "lease"
}

// aboutAddress reports whether the error concerns the address that was called, so that only another address can help.
func (e *Error) aboutAddress() bool {
	return e.Kind == ErrInvalidArgument && (e.Field == "endpoint" || e.Field == "ca")
}

func errorf(kind error, format string, arguments ...any) *Error {
	return &Error{Kind: kind, Message: fmt.Sprintf(format, arguments...)}
}

func invalid(field, format string, arguments ...any) *Error {
	err := errorf(ErrInvalidArgument, "invalid %s: %s", field, fmt.Sprintf(format, arguments...))
	err.Field = field
	return err
}

func firstError(results ...error) error {
	for _, err := range results {
		if err != nil {
			return err
		}
	}
	return nil
}

// unknown is the error of an attempt that was sent, and got no response.
func unknown(format string, arguments ...any) *Error {
	err := errorf(ErrUnknownOutcome, format, arguments...)
	err.MayHaveApplied = true
	return err
}

// reasons maps each error reason that a node can send to its kind and gRPC code.
var reasons = map[string]struct {
	kind error
	code codes.Code
}{
	"INVALID_ARGUMENT":    {ErrInvalidArgument, codes.InvalidArgument},
	"NOT_FOUND":           {ErrNotFound, codes.NotFound},
	"ALREADY_EXISTS":      {ErrAlreadyExists, codes.AlreadyExists},
	"REFUSED":             {ErrRefused, codes.FailedPrecondition},
	"CONFLICT":            {ErrConflict, codes.Aborted},
	"CONDITION_FAILED":    {ErrConditionFailed, codes.Aborted},
	"FENCED":              {ErrFenced, codes.FailedPrecondition},
	"SESSION_EXPIRED":     {ErrSessionExpired, codes.FailedPrecondition},
	"VIEW_TOO_OLD":        {ErrViewTooOld, codes.OutOfRange},
	"NO_LONGER_COVERED":   {ErrNoLongerCovered, codes.OutOfRange},
	"TOO_STALE":           {ErrTooStale, codes.FailedPrecondition},
	"NOT_APPLIED":         {ErrUnavailable, codes.Unavailable},
	"OUTCOME_UNKNOWN":     {ErrUnknownOutcome, codes.Unknown},
	"DEADLINE_EXCEEDED":   {context.DeadlineExceeded, codes.DeadlineExceeded},
	"TOO_BUSY":            {ErrResourceExhausted, codes.ResourceExhausted},
	"PERMISSION_DENIED":   {ErrPermissionDenied, codes.PermissionDenied},
	"UNAUTHENTICATED":     {ErrUnauthenticated, codes.Unauthenticated},
	"TRANSACTION_ABORTED": {ErrTransactionAborted, codes.Aborted},
	"UNEXPECTED":          {ErrUnexpected, codes.Internal},
}

// fromStatus converts the error of a request that was sent.
func fromStatus(cause error) *Error {
	received := status.Convert(cause)
	details := map[string][]byte{}
	for _, detail := range received.Proto().GetDetails() {
		details[strings.TrimPrefix(detail.GetTypeUrl(), "type.googleapis.com/google.rpc.")] = detail.GetValue()
	}
	info := details["ErrorInfo"]
	reason, known := reasons[textField(info, 1)]
	if !known || textField(info, 2) != "meshstore" {
		return fromTransport(received)
	}
	facts := map[string]string{}
	for _, entry := range bytesFields(info, 3) {
		facts[textField(entry, 1)] = textField(entry, 2)
	}
	err := &Error{Kind: reason.kind, Cause: causeFrom(facts["cause"]), Message: received.Message(), leader: facts["leader"], status: received}
	switch err.Kind {
	case ErrInvalidArgument:
		err.Field = textField([]byte(textField(details["BadRequest"], 1)), 1)
	case ErrNotFound, ErrAlreadyExists:
		err.Resource = textField(details["ResourceInfo"], 1)
		err.Name = textField(details["ResourceInfo"], 2)
		err.duplicate = duplicateFrom(facts)
	case ErrResourceExhausted:
		milliseconds, _ := strconv.ParseUint(facts["retry_after_ms"], 10, 64)
		err.RetryAfter = fromMillis(milliseconds)
	case context.DeadlineExceeded:
		// Assume that the write may have been applied unless the node explicitly says otherwise.
		err.MayHaveApplied = facts["may_have_applied"] != "false"
	case ErrUnknownOutcome:
		// Only the call knows whether it was a write, so the node's remark that it may have been applied is left out.
		err.Message = "outcome unknown: " + facts["text"]
		err.MayHaveApplied = true
	case ErrUnexpected:
		err.MayHaveApplied = true
	}
	return err
}

// fromTransport converts a status that did not originate from a node. Its sender cannot know whether the call was executed.
func fromTransport(received *status.Status) *Error {
	text := received.Message()
	switch received.Code() {
	case codes.Unimplemented:
		err := errorf(ErrUnavailable, "the node does not know this call: upgrade the nodes before the clients, or check the address")
		err.Cause = CauseUnknownCall
		return err
	case codes.InvalidArgument, codes.OutOfRange:
		return invalid("request", "%s", text)
	case codes.PermissionDenied:
		return errorf(ErrPermissionDenied, "permission denied: %s", text)
	case codes.Unauthenticated:
		return errorf(ErrUnauthenticated, "unauthenticated: %s", text)
	}
	if err := fromAlert(text); err != nil {
		return err
	}
	return unknown("%s", text)
}

// fromConnect converts the error of a request that was never sent on this connection.
func (c *connection) fromConnect(cause error) *Error {
	if misconfiguration := c.misconfiguration.Load(); misconfiguration != nil {
		copied := *misconfiguration
		return &copied
	}
	text := status.Convert(cause).Message()
	if err := fromAlert(text); err != nil {
		return err
	}
	err := errorf(ErrUnavailable, "%s", text)
	err.Cause = CauseUnreachable
	return err
}

// fromAlert recognises that a node has refused the client's certificate, and returns nil for other errors. In TLS 1.3 the alert comes
// after the handshake, and gRPC reports it only as text.
func fromAlert(text string) *Error {
	if strings.Contains(text, "remote error: tls: ") && strings.Contains(text, "certificate") {
		return errorf(ErrUnauthenticated, "the node refuses the client's certificate (%s)", text)
	}
	return nil
}

// bytesFields returns the values of a string or message field of an encoded message. The details of errors are read this way
// because their generated package has moved between modules, and importing it breaks builds that mix old and new versions.
func bytesFields(message []byte, wanted protowire.Number) [][]byte {
	var values [][]byte
	for len(message) > 0 {
		number, wireType, length := protowire.ConsumeField(message)
		if length < 0 {
			break
		}
		if number == wanted && wireType == protowire.BytesType {
			_, _, tagLength := protowire.ConsumeTag(message)
			value, _ := protowire.ConsumeBytes(message[tagLength:])
			values = append(values, value)
		}
		message = message[length:]
	}
	return values
}

func textField(message []byte, number protowire.Number) string {
	if values := bytesFields(message, number); len(values) > 0 {
		return string(values[0])
	}
	return ""
}

func fromMillis(milliseconds uint64) time.Duration {
	if milliseconds > math.MaxInt64/uint64(time.Millisecond) {
		return math.MaxInt64
	}
	return time.Duration(milliseconds) * time.Millisecond
}

// toMillis converts a duration for a request. It rounds up, since 0 often selects a default.
func toMillis(field string, duration time.Duration) (uint64, error) {
	if duration < 0 {
		return 0, invalid(field, "must not be negative, is %v", duration)
	}
	return (uint64(duration) + uint64(time.Millisecond) - 1) / uint64(time.Millisecond), nil
}
