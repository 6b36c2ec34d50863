package meshstore

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/metadata"

	pb "meshstore/meshstorev1"
)

const (
	// sessionWindow limits the distance from the lowest outstanding sequence number to the next. The store keeps 1,024 outcomes.
	sessionWindow = 1000
	// maxSessions is how many sessions a write tries.
	maxSessions = 4
)

// session makes retried writes safe. Each write takes the next sequence number, and keeps it for all its attempts. The store
// returns the original outcome for a duplicate number.
//
// A number is released when its caller has the response or has given up. An attempt that is still in flight is refused once a later
// write has reported the release to the store.
type session struct {
	id uint64
	// window has an item for each number from lowest to next.
	window semaphore
	// stop ends the keep-alives.
	stop context.CancelFunc

	mu sync.Mutex
	// lowest is the lowest number that is not released, or next if there is none.
	lowest, next uint64
	// released has the numbers above lowest that are released.
	released map[uint64]bool
}

// sessionHolder has the session of a client. The first write opens it.
type sessionHolder struct {
	// opening is held by the one caller that opens the session.
	opening semaphore
	current atomic.Pointer[session]
}

// runInSession makes the attempts of a write, so that it is executed at most once.
func (c *call) runInSession(send func(ctx context.Context, to *endpoint, attempt *pb.Attempt) *Error) error {
	if c.client.config.DisableExactlyOnce {
		return c.run(func(ctx context.Context, to *endpoint) *Error { return send(ctx, to, nil) })
	}
	c.repeatable = true
	for tried := 1; ; tried++ {
		session, err := c.client.session.get(c)
		if err != nil {
			return err
		}
		sequence, refusal := c.takeSequence(session)
		if refusal != nil {
			return refusal
		}
		var attempts uint32
		err = c.run(func(ctx context.Context, to *endpoint) *Error {
			attempts++
			return send(ctx, to, &pb.Attempt{
				Session: session.id, Sequence: sequence, AnsweredBelow: session.answeredBelow(), Attempt: attempts,
			})
		})
		session.release(sequence)
		if !errors.Is(err, ErrSessionExpired) {
			return err
		}
		c.client.session.forget(session)
		// A new session would not recognise an attempt that was executed in the old one.
		if c.mayHaveApplied || tried == maxSessions {
			return err
		}
	}
}

// takeSequence waits for a number in the window of a session, for as long as the call may queue.
func (c *call) takeSequence(session *session) (uint64, *Error) {
	ctx, cancel := c.queueingContext()
	defer cancel()
	if sequence, ok := session.take(ctx); ok {
		return sequence, nil
	}
	if c.client.interruption(c.ctx) != nil {
		return 0, c.interrupted()
	}
	full := errorf(ErrResourceExhausted, "this client writes faster than the store commits: %d earlier writes are still pending",
		sessionWindow)
	full.Cause, full.RetryAfter = CauseOverloaded, retryProbeInterval
	return 0, full
}

// get returns the session, and opens one if there is none.
func (h *sessionHolder) get(call *call) (*session, error) {
	if current := h.current.Load(); current != nil {
		return current, nil
	}
	if !h.opening.acquire(call.ctx) {
		return nil, call.interrupted()
	}
	defer h.opening.release()
	if current := h.current.Load(); current != nil {
		return current, nil
	}

	client := call.client.plain()
	client.deadline = call.client.deadline
	client.only = call.client.only
	request := &pb.OpenSessionRequest{TtlMs: uint64(client.config.SessionTTL.Milliseconds())}
	// The fence and the transaction of the call do not apply to its session.
	withoutHeaders := metadata.NewOutgoingContext(call.ctx, nil)
	response, err := pb.NewSessionClient(client).OpenSession(withoutHeaders, request)
	if err != nil {
		return nil, err
	}
	life, stop := context.WithCancel(client.life)
	opened := &session{
		id: response.Session, window: make(semaphore, sessionWindow), stop: stop,
		lowest: 1, next: 1, released: map[uint64]bool{},
	}
	h.current.Store(opened)
	go h.keepAlive(life, client.plain(), opened)
	return opened, nil
}

// forget stops using a session. Writes that already have a sequence number in it can finish.
func (h *sessionHolder) forget(session *session) {
	session.stop()
	h.current.CompareAndSwap(session, nil)
}

func (h *sessionHolder) close(client *Client) {
	if session := h.current.Load(); session != nil {
		h.forget(session)
		// If this fails, the session expires automatically.
		_, _ = pb.NewSessionClient(client.WithDeadline(closeTimeout)).CloseSession(client.life, &pb.CloseSessionRequest{Session: session.id})
	}
}

// keepAlive renews the session every third of its TTL. Writes cannot be relied on for that: one that changes nothing completes
// without a log entry.
func (h *sessionHolder) keepAlive(life context.Context, client *Client, session *session) {
	interval := client.config.SessionTTL / 3
	for sleep(life, interval) {
		_, err := pb.NewSessionClient(client).KeepSession(life, &pb.KeepSessionRequest{Session: session.id})
		if errors.Is(err, ErrSessionExpired) {
			h.forget(session)
		}
	}
}

// take returns the next number. It waits while the window is full, and returns false if the context ends first.
func (s *session) take(ctx context.Context) (uint64, bool) {
	if !s.window.acquire(ctx) {
		return 0, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.next++
	return s.next - 1, true
}

func (s *session) release(sequence uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.released[sequence] = true
	for s.released[s.lowest] {
		delete(s.released, s.lowest)
		s.lowest++
		s.window.release()
	}
}

func (s *session) answeredBelow() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lowest
}
