// The file of an outbox: a bbolt database with the records by their sequence numbers, and a state that says which numbers must
// exist. So a record that is missing is noticed like one that is damaged. Each change is one synced transaction.
//
// bbolt trusts the structure of its pages, and panics or faults if that is damaged. So the file is checked when it is opened
// (outbox_pages.go), and every access turns a panic into an error, after which the file is no longer touched.

package meshstore

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"time"

	"go.etcd.io/bbolt"
)

const (
	outboxFormat = 1
	// outboxPageBytes is fixed, so that the meta pages can be found even if they are damaged.
	outboxPageBytes = 4096
)

var (
	recordsBucket = []byte("records")
	stateBucket   = []byte("state")
	stateKey      = []byte("state")

	errDamagedOutbox = errors.New("its file is damaged")
)

// outboxState is stored as JSON after a checksum.
type outboxState struct {
	Format int `json:"format"`
	// Owner is the engine whose mail this is.
	Owner outboxOwner `json:"owner"`
	// Head is the number of the oldest record, and Next that of the next one to be accepted.
	Head uint64 `json:"head"`
	Next uint64 `json:"next"`
	// Bytes is the size of the records.
	Bytes int64 `json:"bytes"`
}

type outboxOwner struct {
	Mesh string `json:"mesh"`
	Node string `json:"node"`
	// Address and Token are those of the latest presence, and empty before the first.
	Address string `json:"address"`
	Token   uint64 `json:"token"`
}

func (s outboxState) isEmpty() bool { return s.Head == s.Next }

// outboxFile is not safe for concurrent use.
type outboxFile struct {
	db *bbolt.DB
	// descriptor is the open file of db.
	descriptor *os.File
	// state is that of the latest commit.
	state outboxState
	// broken is set after a panic, which may have left the locks of db held.
	broken error
}

// createOutboxFile writes a file without records, and closes it.
func createOutboxFile(path string, state outboxState) error {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{PageSize: outboxPageBytes})
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, name := range [][]byte{recordsBucket, stateBucket} {
			if _, err := tx.CreateBucket(name); err != nil {
				return err
			}
		}
		return writeOutboxState(tx, state)
	})
	return firstError(err, db.Close())
}

// openOutboxFile opens and checks a file that exists.
func openOutboxFile(path string) (*outboxFile, error) {
	head, err := readHead(path, 2*outboxPageBytes)
	if err != nil {
		return nil, err
	}
	// bbolt would take an empty file for a new one.
	if len(head) < 2*outboxPageBytes {
		return nil, fmt.Errorf("%w: it has only %d bytes", errDamagedOutbox, len(head))
	}
	f := &outboxFile{}
	err = f.guard(func() error { return f.open(path) })
	if err == nil && hasDamagedMetaPage(head) {
		err = f.append([][]byte{[]byte(lostCommitMarker)})
	}
	if err != nil {
		f.close()
		return nil, err
	}
	return f, nil
}

func (f *outboxFile) open(path string) (err error) {
	options := &bbolt.Options{PageSize: outboxPageBytes, Timeout: time.Second}
	options.OpenFile = func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		f.descriptor, err = os.OpenFile(name, flag, mode)
		return f.descriptor, err
	}
	f.db, err = bbolt.Open(path, 0o600, options)
	if errors.Is(err, bbolt.ErrInvalid) || errors.Is(err, bbolt.ErrChecksum) || errors.Is(err, bbolt.ErrVersionMismatch) {
		return fmt.Errorf("%w: %v", errDamagedOutbox, err)
	}
	if err != nil {
		return err
	}
	return f.db.View(func(tx *bbolt.Tx) error {
		if err := checkPages(tx, f.descriptor); err != nil {
			return err
		}
		if f.state, err = readOutboxState(tx); err != nil {
			return err
		}
		return checkRecordKeys(tx, f.state)
	})
}

// checkRecordKeys checks that the tree is ordered, and holds only numbers that the state expects.
func checkRecordKeys(tx *bbolt.Tx, state outboxState) error {
	records := tx.Bucket(recordsBucket)
	if records == nil {
		return fmt.Errorf("%w: it has no list of messages", errDamagedOutbox)
	}
	lowest := state.Head
	cursor := records.Cursor()
	for key, value := cursor.First(); key != nil; key, value = cursor.Next() {
		if len(key) != 8 || value == nil || !bytes.Equal(records.Get(key), value) {
			return fmt.Errorf("%w: its index does not match its messages", errDamagedOutbox)
		}
		sequence := binary.BigEndian.Uint64(key)
		if sequence < lowest || sequence >= state.Next {
			return fmt.Errorf("%w: message %d is out of order", errDamagedOutbox, sequence)
		}
		lowest = sequence + 1
	}
	return nil
}

func readOutboxState(tx *bbolt.Tx) (outboxState, error) {
	var state outboxState
	bucket := tx.Bucket(stateBucket)
	if bucket == nil {
		return state, fmt.Errorf("%w: it has no state", errDamagedOutbox)
	}
	body, isIntact := verifyChecksum(stateKey, bucket.Get(stateKey))
	if !isIntact || json.Unmarshal(body, &state) != nil {
		return state, fmt.Errorf("%w: its state cannot be read", errDamagedOutbox)
	}
	if state.Format != outboxFormat {
		return state, fmt.Errorf("its file has the format %d, which needs a newer client", state.Format)
	}
	return state, nil
}

func writeOutboxState(tx *bbolt.Tx, state outboxState) error {
	body, err := json.Marshal(state)
	if err != nil {
		return err
	}
	return tx.Bucket(stateBucket).Put(stateKey, withChecksum(stateKey, body))
}

// append stores encoded records under the next numbers.
func (f *outboxFile) append(bodies [][]byte) error {
	return f.update(func(records *bbolt.Bucket, state *outboxState) error {
		// Keys only grow, so a full page needs no room for insertions.
		records.FillPercent = 1
		for _, body := range bodies {
			key := sequenceKey(state.Next)
			value := withChecksum(key, body)
			if err := records.Put(key, value); err != nil {
				return err
			}
			state.Next++
			state.Bytes += int64(len(value))
		}
		return nil
	})
}

// remove removes records that peek has returned, beginning with the oldest.
func (f *outboxFile) remove(oldest []outboxRecord) error {
	return f.update(func(records *bbolt.Bucket, state *outboxState) error {
		for _, record := range oldest {
			if err := records.Delete(sequenceKey(record.sequence)); err != nil {
				return err
			}
			state.Head = record.sequence + 1
			state.Bytes -= record.size
		}
		// The size of a damaged record may be wrong.
		if state.isEmpty() || state.Bytes < 0 {
			state.Bytes = 0
		}
		return nil
	})
}

func (f *outboxFile) setOwner(owner outboxOwner) error {
	if f.state.Owner == owner {
		return nil
	}
	return f.update(func(_ *bbolt.Bucket, state *outboxState) error {
		state.Owner = owner
		return nil
	})
}

// peek returns the oldest records for as long as they are of one run, up to a number and about a size.
func (f *outboxFile) peek(maxRecords int, maxBytes int64) ([]outboxRecord, error) {
	var oldest []outboxRecord
	read := func(tx *bbolt.Tx) error {
		records := tx.Bucket(recordsBucket)
		var size int64
		for sequence := f.state.Head; sequence < f.state.Next && len(oldest) < maxRecords && size < maxBytes; sequence++ {
			record := decodeRecord(sequence, records.Get(sequenceKey(sequence)))
			if len(oldest) > 0 && record.run != oldest[0].run {
				break
			}
			oldest = append(oldest, record)
			size += record.size
		}
		return nil
	}
	if err := f.guard(func() error { return f.db.View(read) }); err != nil {
		return nil, err
	}
	return oldest, nil
}

func (f *outboxFile) update(change func(records *bbolt.Bucket, state *outboxState) error) error {
	return f.guard(func() error {
		state := f.state
		err := f.db.Update(func(tx *bbolt.Tx) error {
			if err := change(tx.Bucket(recordsBucket), &state); err != nil {
				return err
			}
			return writeOutboxState(tx, state)
		})
		if err == nil {
			f.state = state
			return nil
		}
		// A commit whose last sync has failed is in the file, but perhaps not on the disk. Nothing may build on it.
		isUnchanged := false
		_ = f.db.View(func(tx *bbolt.Tx) error {
			stored, err := readOutboxState(tx)
			isUnchanged = err == nil && stored == f.state
			return nil
		})
		if !isUnchanged {
			f.broken = fmt.Errorf("a write has failed, so it is unusable until the engine restarts: %w", err)
		}
		return err
	})
}

// guard runs an access to the database.
func (f *outboxFile) guard(access func() error) (err error) {
	if f.broken != nil {
		return f.broken
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			f.broken = fmt.Errorf("%w: %v", errDamagedOutbox, cause)
			err = f.broken
		}
	}()
	return access()
}

// close ignores errors, since every commit was synced.
func (f *outboxFile) close() {
	switch {
	case f.db != nil && f.broken == nil:
		_ = f.db.Close()
	case f.descriptor != nil:
		_ = f.descriptor.Close()
	}
	f.broken = errors.New("it is closed")
}
