// The mail that a running engine sends, either directly or through its outbox.

package meshstore

import (
	"context"
	"time"
)

// Send puts a message directly into the mailbox of a node; see Engine.Send.
func (r *EngineRunner) Send(ctx context.Context, to string, content []byte, options ...SendOption) (Receipt, error) {
	if r.outbox != nil {
		return r.sendThroughOutbox(ctx, unknownSender.addressed(to, content, options), false)
	}
	return whenPresent(ctx, r, func(engine *Engine) (Receipt, error) { return engine.Send(ctx, to, content, options...) })
}

// SendToService puts a message of up to 1 MiB into the mailbox of a service, NAME or TAG.NAME, where it waits for an instance.
func (r *EngineRunner) SendToService(ctx context.Context, service string, content []byte, options ...SendOption) (Receipt, error) {
	if _, err := parseServiceSelector(service); err != nil {
		return Receipt{}, err
	}
	return r.Send(ctx, service, content, append([]SendOption{ToService()}, options...)...)
}

// Route sends a message hop by hop to a node; see Mailbox.Route.
func (r *EngineRunner) Route(
	ctx context.Context, destination string, content []byte, ttl time.Duration, options ...SendOption,
) (Receipt, error) {
	if destination == "" {
		return Receipt{}, invalid("destination", "must be the name of a node or a service")
	}
	if r.outbox != nil {
		message, err := unknownSender.routed(destination, content, ttl, options)
		if err != nil {
			return Receipt{}, err
		}
		return r.sendThroughOutbox(ctx, message, true)
	}
	return whenPresent(ctx, r, func(engine *Engine) (Receipt, error) { return engine.Route(ctx, destination, content, ttl, options...) })
}

// Publish publishes a message from this node; see Client.Publish. With an outbox, the receipt is empty.
func (r *EngineRunner) Publish(ctx context.Context, subject string, content []byte, options ...SendOption) (Receipt, error) {
	if r.outbox != nil {
		message, err := unknownSender.published(subject, content, options)
		if err != nil {
			return Receipt{}, err
		}
		return r.sendThroughOutbox(ctx, message, false)
	}
	return whenPresent(ctx, r, func(engine *Engine) (Receipt, error) { return engine.Publish(ctx, subject, content, options...) })
}

// SendMail sends or publishes a message with an envelope and delivery options; see Engine.SendMail. With an outbox, From must be
// empty, and there can be no ops.
func (r *EngineRunner) SendMail(ctx context.Context, mail Message, ops ...Op) (Receipt, error) {
	if r.outbox == nil {
		return whenPresent(ctx, r, func(engine *Engine) (Receipt, error) { return engine.SendMail(ctx, mail, ops...) })
	}
	if len(ops) > 0 {
		return Receipt{}, invalid("ops", "cannot wait in an outbox; send them with the Client of the engine's Presence")
	}
	return r.sendThroughOutbox(ctx, mail, false)
}

// OutboxStatus returns the status of the outbox, and false if the engine has none.
func (r *EngineRunner) OutboxStatus() (OutboxStatus, bool) {
	if r.outbox == nil {
		return OutboxStatus{}, false
	}
	status, changed := r.outbox.status.get()
	status.changed = changed
	return status, true
}

// unknownSender addresses the mail of an outbox, which gets its sender only when it is sent.
var unknownSender = &Mailbox{}

func (r *EngineRunner) sendThroughOutbox(ctx context.Context, message Message, isRouted bool) (Receipt, error) {
	if err := r.control.client.checkCall(ctx); err != nil {
		return Receipt{}, err
	}
	if message.From != "" {
		return Receipt{}, invalid("From", "must be empty, since all mail of an outbox is from its engine, is %q", message.From)
	}
	if r.Status().State == RunEnded {
		return Receipt{}, r.control.ending.err()
	}
	const waitingFor = "the engine to join, since its outbox has messages from a node with another name"
	if _, err := awaitWithinDeadline(ctx, r.control, &r.outbox.isOwn, waitingFor, func(isOwn bool) bool { return isOwn }); err != nil {
		return Receipt{}, err
	}
	return r.outbox.accept(ctx, message, isRouted)
}
