package meshstore

import (
	"math"
	"time"

	pb "meshstore/meshstorev1"
)

// The headers that the store and the runners set.
const (
	serviceHeader       = "meshstore-service"
	errorHeader         = "meshstore-error"
	undeliverableHeader = "meshstore-undeliverable"
	messageIDHeader     = "meshstore-message-id"
	destinationHeader   = "meshstore-destination"
)

// Envelope is the metadata of a message. It is preserved when the message is forwarded. All fields are optional, and each string is
// limited to 255 bytes.
type Envelope struct {
	// Headers holds up to 64 headers, with 8 KiB in total. Unless traceparent is among them, the node adds the W3C trace context
	// from the outgoing gRPC metadata of the call.
	Headers map[string]string
	// Origin is the sender of the content. If it is empty, the node sets it when the message has a Destination or is forwarded.
	// Setting it needs the permission to send as that name.
	Origin string
	// Destination is the final receiver. An EngineRunner forwards the message towards it.
	Destination string
	// HopLimit is how many times the message may be forwarded. After that it arrives as a dead letter. Default: 64 if there is a
	// Destination, and otherwise no limit.
	HopLimit int
	// Hops is how many times the message was forwarded.
	Hops int
	// Expires is when the message is deleted instead of delivered. Message.TTL sets it by the cluster's clock.
	Expires time.Time
	// ReplyTo is the mailbox to which replies should go.
	ReplyTo string
	// CorrelationID relates a reply to its request.
	CorrelationID string
	// OrderingKey holds the message back until all earlier ones with this key in its mailbox are acknowledged, dead letters or deleted.
	OrderingKey string
	// Subject makes the message a publication. It has up to 16 tokens separated by dots, without white space or wildcards.
	Subject string
}

func envelopeFrom(received *pb.Envelope) Envelope {
	envelope := Envelope{
		Headers:       received.GetHeaders(),
		Origin:        received.GetOrigin(),
		Destination:   received.GetDestination(),
		HopLimit:      int(received.GetHopLimit()),
		Hops:          int(received.GetHops()),
		ReplyTo:       received.GetReplyTo(),
		CorrelationID: received.GetCorrelationId(),
		OrderingKey:   received.GetOrderingKey(),
		Subject:       received.GetSubject(),
	}
	if expires := received.GetExpiresAtMs(); expires != 0 {
		envelope.Expires = time.UnixMilli(int64(expires))
	}
	return envelope
}

func (e Envelope) proto() (*pb.Envelope, error) {
	hopLimit, limitErr := toUint32("HopLimit", e.HopLimit)
	hops, hopsErr := toUint32("Hops", e.Hops)
	if err := firstError(limitErr, hopsErr); err != nil {
		return nil, err
	}
	converted := &pb.Envelope{
		Headers:       e.Headers,
		Origin:        e.Origin,
		Destination:   e.Destination,
		HopLimit:      hopLimit,
		Hops:          hops,
		ReplyTo:       e.ReplyTo,
		CorrelationId: e.CorrelationID,
		OrderingKey:   e.OrderingKey,
		Subject:       e.Subject,
	}
	if !e.Expires.IsZero() {
		if e.Expires.UnixMilli() <= 0 {
			return nil, invalid("Expires", "must be after the start of 1970, is %v", e.Expires)
		}
		converted.ExpiresAtMs = uint64(e.Expires.UnixMilli())
	}
	return converted, nil
}

func toUint32(field string, number int) (uint32, error) {
	if number < 0 || int64(number) > math.MaxUint32 {
		return 0, invalid(field, "must be from 0 to 4,294,967,295, is %d", number)
	}
	return uint32(number), nil
}
