// Mail from the owner of a mailbox. Engines, their runners and the transactions of deliveries all address their mail here.

package meshstore

import (
	"context"
	"time"
)

// SendOption is an option of Send, Route, Request and Publish.
type SendOption func(*Message)

// WithHeader adds a header to the envelope.
func WithHeader(name, value string) SendOption {
	return func(message *Message) {
		if message.Envelope.Headers == nil {
			message.Envelope.Headers = map[string]string{}
		}
		message.Envelope.Headers[name] = value
	}
}

// WithOrderingKey sets the Envelope.OrderingKey.
func WithOrderingKey(key string) SendOption {
	return func(message *Message) { message.Envelope.OrderingKey = key }
}

// WithDedupKey sets the Message.DedupKey. A duplicate request fails with ErrAlreadyExists, since no reply would come.
func WithDedupKey(key string) SendOption {
	return func(message *Message) { message.DedupKey = key }
}

// ToService makes the receiver the name of a service of the sender's mesh, or TAG.NAME. Its nearest free instance gets the
// message. Without an instance, a message waits, and a request fails with ErrNotFound. Publish does not take this option.
func ToService() SendOption {
	return func(message *Message) { message.Service, message.To = orDefault(message.Service, message.To), "" }
}

// Send puts a message from this mailbox's owner into another mailbox; see Client.Send.
func (m *Mailbox) Send(ctx context.Context, to string, content []byte, options ...SendOption) (Receipt, error) {
	return m.send(ctx, m.addressed(to, content, options))
}

// Route sends a message of up to 1 MiB from the mailbox of a node to another node, hop by hop through their EngineRunners. The
// message waits for a path until its TTL expires, or indefinitely if the TTL is 0.
func (m *Mailbox) Route(
	ctx context.Context, destination string, content []byte, ttl time.Duration, options ...SendOption,
) (Receipt, error) {
	message, err := m.routed(destination, content, ttl, options)
	if err != nil {
		return Receipt{}, m.client.failedWrite(err)
	}
	return m.send(ctx, message)
}

// Publish publishes a message from this mailbox's owner; see Client.Publish.
func (m *Mailbox) Publish(ctx context.Context, subject string, content []byte, options ...SendOption) (Receipt, error) {
	message, err := m.published(subject, content, options)
	if err != nil {
		return Receipt{}, m.client.failedWrite(err)
	}
	return m.send(ctx, message)
}

func (m *Mailbox) send(ctx context.Context, message Message, ops ...Op) (Receipt, error) {
	receipt, err := m.client.Send(ctx, message, ops...)
	return receipt, m.engine.explain(err)
}

func (m *Mailbox) addressed(to string, content []byte, options []SendOption) Message {
	message := Message{From: m.name, To: to, Content: content}
	for _, option := range options {
		if option != nil {
			option(&message)
		}
	}
	return message
}

// routed addresses a message to the sender's own mailbox, from which it is forwarded.
func (m *Mailbox) routed(destination string, content []byte, ttl time.Duration, options []SendOption) (Message, error) {
	if destination == "" {
		return Message{}, invalid("destination", "must be the name of a node or a service")
	}
	message := m.addressed(destination, content, options)
	message.Envelope.Destination, message.To, message.TTL = message.To, m.name, ttl
	return message, nil
}

func (m *Mailbox) published(subject string, content []byte, options []SendOption) (Message, error) {
	if subject == "" {
		return Message{}, invalid("subject", "must not be empty")
	}
	message := m.addressed(subject, content, options)
	if message.Service != "" {
		return Message{}, invalid("options", "a publication goes to the subscribers of its subject, not to a service")
	}
	message.Envelope.Subject, message.To = subject, ""
	return message, nil
}
