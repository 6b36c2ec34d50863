// A message as an outbox stores it. bbolt has no checksums for values, so each value begins with the CRC-32C of its key and the rest:
//
//	checksum (4 bytes) | run (8) | acceptance in ms since 1970 (8) | 1 if routed, else 0 (1) | Mail of mailbox.proto
//
// Numbers are big-endian. The sender is left empty, since an engine learns its address only when it joins.

package meshstore

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	pb "meshstore/meshstorev1"
)

const recordHeaderBytes = 8 + 8 + 1

// lostCommitMarker is the record that stands for a commit of which nothing else is left; see hasDamagedMetaPage.
const lostCommitMarker = "lost commit"

type outboxRecord struct {
	sequence uint64
	// run identifies the opening of the outbox that accepted the message. It is 0 in a damaged record.
	run      uint64
	accepted time.Time
	// isRouted is set if the message begins in the sender's own mailbox.
	isRouted bool
	mail     *pb.Mail
	// damage describes a record that cannot be read.
	damage string
	// size is what the record counts against the limit.
	size int64
}

// encode returns the record without its checksum.
func (r outboxRecord) encode() ([]byte, error) {
	header := make([]byte, recordHeaderBytes, recordHeaderBytes+proto.Size(r.mail))
	binary.BigEndian.PutUint64(header, r.run)
	binary.BigEndian.PutUint64(header[8:], uint64(r.accepted.UnixMilli()))
	if r.isRouted {
		header[16] = 1
	}
	encoded, err := proto.MarshalOptions{}.MarshalAppend(header, r.mail)
	if err != nil {
		return nil, invalid("message", "names, keys and headers must be UTF-8 (%v)", err)
	}
	return encoded, nil
}

// decodeRecord copies what it needs from the stored value, which is nil if the record is missing.
func decodeRecord(sequence uint64, value []byte) outboxRecord {
	record := outboxRecord{sequence: sequence, size: int64(len(value))}
	body, isIntact := verifyChecksum(sequenceKey(sequence), value)
	var mail pb.Mail
	switch {
	case string(body) == lostCommitMarker:
		record.damage = "the outbox was damaged when it was opened: the messages that it had accepted last may be lost"
	case !isIntact || len(body) < recordHeaderBytes || proto.Unmarshal(body[recordHeaderBytes:], &mail) != nil || mail.Message == nil:
		record.damage = fmt.Sprintf("message %d of the outbox is damaged, and is lost unless it was sent before", sequence)
	default:
		record.run = binary.BigEndian.Uint64(body)
		record.accepted = time.UnixMilli(int64(binary.BigEndian.Uint64(body[8:])))
		record.isRouted = body[16] == 1
		record.mail = &mail
	}
	return record
}

func (r outboxRecord) waitedMs(now time.Time) uint64 {
	return uint64(clamp(now.Sub(r.accepted), 0, math.MaxInt64).Milliseconds())
}

func (r outboxRecord) isExpired(now time.Time) bool {
	return r.mail.TtlMs > 0 && r.waitedMs(now) >= r.mail.TtlMs
}

// outgoing returns the mail of a record that has not expired. Its delay and TTL count from its acceptance.
func (r outboxRecord) outgoing(sender string, now time.Time) *pb.Mail {
	mail := proto.Clone(r.mail).(*pb.Mail)
	mail.Message.From = sender
	if r.isRouted {
		mail.Message.To = sender
	}
	waited := r.waitedMs(now)
	if mail.DelayMs > waited {
		mail.DelayMs -= waited
	} else {
		mail.DelayMs = 0
	}
	if mail.TtlMs > 0 {
		mail.TtlMs -= waited
	}
	return mail
}

// refused returns what the program is told about a record that will not be sent.
func (r outboxRecord) refused(reason string) RefusedMail {
	if r.mail == nil {
		return RefusedMail{Reason: reason}
	}
	message := messageFrom(r.mail.Message, r.mail.Envelope)
	message.DedupKey = r.mail.DedupKey
	message.Delay = fromMillis(r.mail.DelayMs)
	message.TTL = fromMillis(r.mail.TtlMs)
	message.Service = r.mail.Service
	return RefusedMail{Message: &message, Routed: r.isRouted, Accepted: r.accepted, Reason: reason}
}

func sequenceKey(sequence uint64) []byte { return binary.BigEndian.AppendUint64(nil, sequence) }

func withChecksum(key, body []byte) []byte {
	value := make([]byte, 0, crc32.Size+len(body))
	return append(binary.BigEndian.AppendUint32(value, entryChecksum(key, body)), body...)
}

// verifyChecksum returns the body of a value, or false if it is damaged.
func verifyChecksum(key, value []byte) ([]byte, bool) {
	if len(value) < crc32.Size || binary.BigEndian.Uint32(value) != entryChecksum(key, value[crc32.Size:]) {
		return nil, false
	}
	return value[crc32.Size:], true
}

func entryChecksum(key, body []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, body)
}
