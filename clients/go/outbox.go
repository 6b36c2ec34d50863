// The outbox of an engine: a queue on its disk that accepts mail whether or not the store can be reached. This file accepts
// messages, and run_outbox.go sends them.
//
// Each opening of the directory is a run with a random ID, which the records that it accepts keep. The store has a cursor for each
// run, so a directory that was copied, or restored from a backup, never reuses a number for another message.

package meshstore

import (
	"context"
	"fmt"
	"hash/crc32"
	"sync"
	"time"
)

const defaultOutboxLimit = 256 << 20

// OutboxStatus is the status of an outbox at one moment.
type OutboxStatus struct {
	// Messages is the number of messages that wait, and Bytes what they count against the OutboxLimit.
	Messages int
	Bytes    int64
	// Since is when the oldest of them was accepted. It is zero if there is none, or if that message is damaged.
	Since time.Time
	// Err is why the last attempt to send has failed, and nil after a success.
	Err error

	changed <-chan struct{}
}

// Changed is closed when the status of the outbox changes.
func (s OutboxStatus) Changed() <-chan struct{} { return s.changed }

// RefusedMail is a message that an outbox has accepted, and will not send.
type RefusedMail struct {
	// Message is nil if it is damaged. Its From is empty.
	Message *Message
	// Routed is set if the message was given to Route. Its To is then empty.
	Routed bool
	// Accepted is when the outbox accepted it; zero if it is damaged.
	Accepted time.Time
	// Reason says why, for people.
	Reason string
}

// outbox is safe for concurrent use.
type outbox struct {
	path       string
	mesh, node string
	limit      int64
	run        uint64
	status     observable[OutboxStatus]
	// isOwn is unset while the directory has mail from another name, which may be this node's earlier name.
	isOwn observable[bool]
	// hasInheritedMail is set if an earlier run has left messages, which only the same address may send.
	hasInheritedMail bool
	// forgetCleanup tells the client that it need not close the outbox.
	forgetCleanup func()

	// diskMu is held during disk I/O.
	diskMu    sync.Mutex
	directory *outboxDirectory
	isClosed  bool

	queueMu sync.Mutex
	// queue has the messages for the next commit. isCommitting is set while a goroutine works through it.
	queue        []pendingRecord
	isCommitting bool
}

// pendingRecord is an encoded record whose sender waits for the commit.
type pendingRecord struct {
	body   []byte
	result chan error
}

// openOutbox opens and locks a directory until the outbox or the client is closed.
func openOutbox(client *Client, options EngineOptions, mesh, node string) (*outbox, error) {
	o := &outbox{path: options.Outbox, mesh: mesh, node: node, limit: options.OutboxLimit, run: randomID()}
	var err error
	if o.directory, err = openOutboxDirectory(o.path, outboxOwner{Mesh: mesh, Node: node}); err != nil {
		return nil, o.unusable(err)
	}
	if err := o.checkOwner(); err != nil {
		o.directory.close()
		return nil, o.unusable(err)
	}
	o.publishStatus(true)
	var isOpen bool
	if o.forgetCleanup, isOpen = client.cleanups.add(o.closeDirectory); !isOpen {
		o.directory.close()
		return nil, errClientClosed()
	}
	return o, nil
}

func (o *outbox) unusable(reason error) error {
	return invalid("Outbox", "the directory %s cannot be used: %v", o.path, reason)
}

// checkOwner takes over a directory of another node if it is empty. If it is not, only the address can tell whether this node was
// renamed, so the decision is left to adopt.
func (o *outbox) checkOwner() error {
	state := o.directory.file.state
	o.hasInheritedMail = !state.isEmpty()
	switch {
	case state.Owner.Mesh == o.mesh && state.Owner.Node == o.node:
		o.isOwn.set(true)
	case state.isEmpty():
		o.isOwn.set(true)
		return o.directory.file.setOwner(outboxOwner{Mesh: o.mesh, Node: o.node})
	case state.Owner.Address == "":
		return foreignMail(state.Owner)
	}
	return nil
}

func foreignMail(owner outboxOwner) error {
	return fmt.Errorf("it has messages from the node %q of the mesh %q; choose another directory", owner.Node, owner.Mesh)
}

// checkAddress checks that the engine that has joined with this address may send the mail.
func (o *outbox) checkAddress(address string) error {
	if owner := o.owner(); o.hasInheritedMail && owner.Address != "" && owner.Address != address {
		return o.unusable(foreignMail(owner))
	}
	o.isOwn.set(true)
	return nil
}

func (o *outbox) owner() outboxOwner {
	o.diskMu.Lock()
	defer o.diskMu.Unlock()
	return o.directory.file.state.Owner
}

// recordPresence stores the presence of an engine that has passed checkAddress.
func (o *outbox) recordPresence(engine *Engine) error {
	owner := outboxOwner{Mesh: o.mesh, Node: o.node, Address: engine.address, Token: engine.token}
	return o.onDisk(func() error { return o.directory.file.setOwner(owner) })
}

// accept returns once a message without a sender is on the disk.
func (o *outbox) accept(ctx context.Context, message Message, isRouted bool) (Receipt, error) {
	now := time.Now()
	message.Timestamp = orDefault(message.Timestamp, now.UnixMilli())
	isPublication := message.Envelope.Subject != ""
	switch {
	case len(message.Content) > maxValueBytes:
		return Receipt{}, invalid("Content", "must have at most 1 MiB to go through an outbox, has %d bytes", len(message.Content))
	case isPublication:
		// The store names a publication and finds its receivers.
	case message.To == "" && message.Service == "" && !isRouted:
		return Receipt{}, invalid("to", "must be the name of a node or a service")
	default:
		message = message.completed()
	}
	mail, err := message.mail()
	if err != nil {
		return Receipt{}, err
	}
	body, err := outboxRecord{run: o.run, accepted: now, isRouted: isRouted, mail: mail}.encode()
	if err != nil {
		return Receipt{}, err
	}
	select {
	case err := <-o.enqueue(body):
		return convertOrFail(message.ID, err, func(id string) Receipt { return Receipt{ID: id} })
	case <-ctx.Done():
		interrupted := errorf(ctx.Err(), "%v, waiting for the disk of the outbox", ctx.Err())
		interrupted.MayHaveApplied = true
		return Receipt{}, interrupted
	}
}

// enqueue adds a record to the next commit, which it shares with all that arrive during the current one. bbolt's own batches wait
// for a fixed time instead, which slows down a single sender.
func (o *outbox) enqueue(body []byte) <-chan error {
	pending := pendingRecord{body: body, result: make(chan error, 1)}
	o.queueMu.Lock()
	defer o.queueMu.Unlock()
	o.queue = append(o.queue, pending)
	if !o.isCommitting {
		o.isCommitting = true
		go func() {
			for batch := o.dequeue(); len(batch) > 0; batch = o.dequeue() {
				o.commit(batch)
			}
		}()
	}
	return pending.result
}

func (o *outbox) dequeue() []pendingRecord {
	o.queueMu.Lock()
	defer o.queueMu.Unlock()
	batch := o.queue
	o.queue = nil
	o.isCommitting = len(batch) > 0
	return batch
}

// commit stores the records that fit, and gives each sender its result.
func (o *outbox) commit(batch []pendingRecord) {
	refusals := make([]error, len(batch))
	mayHaveApplied := false
	err := o.onDisk(func() error {
		file := o.directory.file
		if file.broken != nil {
			return file.broken
		}
		var bodies [][]byte
		used, wasEmpty := file.state.Bytes, file.state.isEmpty()
		for i, pending := range batch {
			size := int64(crc32.Size + len(pending.body))
			if size > o.limit-used {
				refusals[i] = o.full(used, size)
				continue
			}
			bodies = append(bodies, pending.body)
			used += size
		}
		if len(bodies) == 0 {
			return nil
		}
		if err := file.append(bodies); err != nil {
			mayHaveApplied = file.broken != nil
			return err
		}
		o.publishStatus(wasEmpty)
		return nil
	})
	if mayHaveApplied {
		asError(err).MayHaveApplied = true
	}
	for i, pending := range batch {
		pending.result <- firstError(refusals[i], err)
	}
}

func (o *outbox) full(used, size int64) error {
	err := errorf(ErrResourceExhausted, "the outbox is full: it holds %d of %d bytes, and the message needs %d", used, o.limit, size)
	err.Cause = CauseOutboxFull
	err.RetryAfter = maxDeadline
	return err
}

// peek returns the oldest records; see outboxFile.peek.
func (o *outbox) peek(maxRecords int, maxBytes int64) (oldest []outboxRecord, err error) {
	err = o.onDisk(func() (err error) {
		oldest, err = o.directory.file.peek(maxRecords, maxBytes)
		return err
	})
	return oldest, err
}

// remove durably removes the oldest records.
func (o *outbox) remove(oldest []outboxRecord) error {
	return o.onDisk(func() error {
		if err := o.directory.file.remove(oldest); err != nil {
			return err
		}
		defer o.publishStatus(true)
		return o.directory.shrink()
	})
}

// onDisk runs an access to the directory, and converts its error.
func (o *outbox) onDisk(access func() error) error {
	o.diskMu.Lock()
	defer o.diskMu.Unlock()
	if o.isClosed {
		return errorf(ErrClosed, "the outbox is closed: its runner has ended, or its client was closed")
	}
	if err := access(); err != nil {
		return errorf(ErrUnavailable, "the outbox in %s cannot be used: %v", o.path, err)
	}
	return nil
}

// publishStatus needs diskMu, unless the outbox is still being opened.
func (o *outbox) publishStatus(hasNewHead bool) {
	file := o.directory.file
	var since time.Time
	if hasNewHead {
		// The sending loop reports a file that cannot be read.
		if oldest, _ := file.peek(1, 1); len(oldest) > 0 {
			since = oldest[0].accepted
		}
	}
	o.status.update(func(status *OutboxStatus) bool {
		status.Messages = int(file.state.Next - file.state.Head)
		status.Bytes = file.state.Bytes
		if hasNewHead {
			status.Since = since
		}
		return true
	})
}

// setError records the result of an attempt to send.
func (o *outbox) setError(err error) {
	o.status.update(func(status *OutboxStatus) bool {
		isChanged := status.Err != nil || err != nil
		status.Err = err
		return isChanged
	})
}

func (o *outbox) close() {
	o.forgetCleanup()
	o.closeDirectory()
}

func (o *outbox) closeDirectory() {
	o.diskMu.Lock()
	defer o.diskMu.Unlock()
	if !o.isClosed {
		o.isClosed = true
		o.directory.close()
	}
}
