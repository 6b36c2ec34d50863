// The runner of a plain mailbox.

package meshstore

import "context"

// MailboxRunner hands the messages of a mailbox to a handler. It is safe for concurrent use.
type MailboxRunner struct {
	control *control
	mailbox *Mailbox
}

// Runner returns a runner for this mailbox. It does not contact the store until it runs. Errors: ErrInvalidArgument.
func (m *Mailbox) Runner(options RunOptions) (*MailboxRunner, error) {
	control, err := newControl(m.client, options)
	if err != nil {
		return nil, err
	}
	return &MailboxRunner{control: control, mailbox: m}, nil
}

// Run hands each message to the handler, through any outage of the store. When the context ends, it takes no more messages, waits for
// its handlers, and returns nil. A runner runs only once.
//
// Errors: ErrInvalidArgument, ErrUnauthenticated or ErrPermissionDenied at the start; ErrFenced or ErrNotFound if the mailbox has a
// fence or a lease, which has ended; ErrClosed if the client is closed; ErrRefused if it has run before.
func (r *MailboxRunner) Run(ctx context.Context, handler Handler) error {
	_, err := r.control.run(ctx, handler, []activity{receiving}, func() {
		dispatcher := newDispatcher(ctx, worker{control: r.control, handler: handler})
		if loss := dispatcher.consume(r.control.ending.life, r.mailbox); loss != nil {
			r.control.abort(loss)
		}
		dispatcher.finish()
	})
	return err
}

// Status returns the current status.
func (r *MailboxRunner) Status() RunStatus { return r.control.currentStatus() }

// Ready waits until the runner is connected. Errors: the error of Run; ErrClosed if the run has ended without one.
func (r *MailboxRunner) Ready(ctx context.Context) error { return r.control.awaitConnected(ctx) }
