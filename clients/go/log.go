package meshstore

import (
	"context"
	"encoding/json"
	"errors"

	pb "meshstore/meshstorev1"
)

// maxDeletedEntries is the maximum number of entries that one call deletes.
const maxDeletedEntries = 4096

// Log is the log of a consensus group of an application. You choose the term and index of each entry; gaps are allowed.
type Log struct {
	client *Client
	group  string
}

// LogEntry is an entry of a Log.
type LogEntry struct {
	Term, Index uint64
	Entry       json.RawMessage
}

func logEntry(entry *pb.LogEntry) LogEntry {
	return LogEntry{entry.GetTerm(), entry.GetIndex(), json.RawMessage(entry.GetEntryJson())}
}

// Log returns the log of a group. It does not need to be created first.
func (c *Client) Log(group string) Log { return Log{c, group} }

// Append encodes an entry with json.Marshal, appends it, and returns the revision. Errors: ErrRefused if the log has an entry with
// this term and index.
func (l Log) Append(ctx context.Context, term, index uint64, entry any) (revision uint64, err error) {
	encoded, err := encodeJSON("entry", entry)
	if err != nil {
		return 0, l.client.failedWrite(err)
	}
	request := &pb.AppendEntryRequest{Group: l.group, Term: term, Index: index, EntryJson: string(encoded)}
	written, err := pb.NewConsensusLogClient(l.client).AppendEntry(ctx, request)
	return written.GetRevision(), err
}

// Get reads the entry with the highest term at an index. Errors: ErrNotFound.
func (l Log) Get(ctx context.Context, index uint64) (LogEntry, error) {
	response, err := pb.NewConsensusLogClient(l.client).GetEntry(ctx, &pb.GetEntryRequest{Group: l.group, Index: index})
	return convertOrFail(response.GetEntry(), err, logEntry)
}

// List returns the entries from first to last inclusive, ordered by index, then term. Pass math.MaxUint64 to read to the end of the
// log.
func (l Log) List(ctx context.Context, first, last uint64) ([]LogEntry, error) {
	return l.list(ctx, first, last, 0)
}

func (l Log) list(ctx context.Context, first, last uint64, limit int) ([]LogEntry, error) {
	if first > last {
		return nil, nil
	}
	request := &pb.ListEntriesRequest{Group: l.group, FirstIndex: first, LastIndex: last}
	if last == 0 {
		// A node interprets 0 as the end of the log.
		request.LastIndex = 1
	}
	entries, err := collect(limit, func(page *pb.PageRequest) ([]LogEntry, string, error) {
		request.Page = page
		listed, err := pb.NewConsensusLogClient(l.client).ListEntries(ctx, request)
		return convertAll(listed.GetEntries(), logEntry), listed.GetNextCursor(), err
	})
	for len(entries) > 0 && entries[len(entries)-1].Index > last {
		entries = entries[:len(entries)-1]
	}
	return entries, err
}

// Delete deletes the entries from first to last inclusive. It is not an error if there are none. More than 4,096 are deleted in
// several batches, lowest index first, so an error may leave the higher ones.
func (l Log) Delete(ctx context.Context, first, last uint64) error {
	l.client = l.client.WithRead(Linearizable())
	if first > last {
		return nil
	}
	for {
		refusal := l.deleteRange(ctx, first, last)
		if !errors.Is(refusal, ErrRefused) {
			return refusal
		}
		entries, err := l.list(ctx, first, last, maxDeletedEntries+1)
		if err != nil {
			return err
		}
		if len(entries) <= maxDeletedEntries || entries[maxDeletedEntries].Index == first {
			return refusal
		}
		next := entries[maxDeletedEntries].Index
		if err := l.Delete(ctx, first, next-1); err != nil {
			return err
		}
		first = next
	}
}

func (l Log) deleteRange(ctx context.Context, first, last uint64) error {
	request := &pb.DeleteEntriesRequest{Group: l.group, FirstIndex: first, LastIndex: &last}
	_, err := pb.NewConsensusLogClient(l.client).DeleteEntries(ctx, request)
	return err
}
