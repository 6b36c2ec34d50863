// The directory of an outbox: its lock, and the creation and replacement of its file. A new file is complete before it gets its
// name, so a file that cannot be read is damaged, and is never replaced.

package meshstore

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"github.com/gofrs/flock"
)

const (
	outboxFileName = "outbox.bolt"
	// outboxLockName is a file of its own, so that the lock outlasts a replacement of the database.
	outboxLockName = "outbox.lock"
	// foreignOutboxName is the file of the clients in Rust and Python.
	foreignOutboxName = "outbox.redb"
	// maxEmptyOutboxBytes is the size above which a file without records is replaced. bbolt never shrinks a file, and writes the list
	// of its free pages with each commit.
	maxEmptyOutboxBytes = 4 << 20
)

// outboxDirectory is locked, and has an open file. It is not safe for concurrent use.
type outboxDirectory struct {
	path string
	lock *flock.Flock
	file *outboxFile
}

// openOutboxDirectory creates the directory and its file for this owner, unless they exist.
func openOutboxDirectory(path string, owner outboxOwner) (*outboxDirectory, error) {
	// The program may change its working directory.
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	if err := createDirectory(path); err != nil {
		return nil, err
	}
	if _, err := os.Lstat(filepath.Join(path, foreignOutboxName)); err == nil {
		return nil, errors.New("it is the outbox of an engine in Rust or Python, whose messages only such an engine can send")
	}
	d := &outboxDirectory{path: path, lock: flock.New(filepath.Join(path, outboxLockName))}
	isLocked, err := d.lock.TryLock()
	if err != nil {
		return nil, err
	}
	if !isLocked {
		return nil, errors.New("another engine is using it")
	}
	if _, err = os.Lstat(d.filePath()); errors.Is(err, fs.ErrNotExist) {
		err = d.install(outboxState{Format: outboxFormat, Owner: owner, Head: 1, Next: 1})
	}
	if err == nil {
		err = d.open()
	}
	if err != nil {
		_ = d.lock.Unlock()
		return nil, err
	}
	return d, nil
}

func (d *outboxDirectory) filePath() string { return filepath.Join(d.path, outboxFileName) }

// install puts a file without records in place.
func (d *outboxDirectory) install(state outboxState) error {
	temporary := d.filePath() + ".meshstore-tmp"
	if err := os.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := createOutboxFile(temporary, state); err != nil {
		return err
	}
	return os.Rename(temporary, d.filePath())
}

func (d *outboxDirectory) open() error {
	// The name of the file must be durable before a message is accepted, even if the process that renamed it has crashed.
	if err := syncDirectory(d.path); err != nil {
		return err
	}
	file, err := openOutboxFile(d.filePath())
	if err == nil {
		d.file = file
	}
	return err
}

// shrink replaces a large file that has no records by a small one.
func (d *outboxDirectory) shrink() error {
	if !d.file.state.isEmpty() {
		return nil
	}
	info, err := os.Stat(d.filePath())
	if err != nil || info.Size() <= maxEmptyOutboxBytes {
		return err
	}
	// Windows cannot replace a file that is open.
	d.file.close()
	installErr := d.install(d.file.state)
	if err := d.open(); err != nil {
		d.file.broken = err
		return err
	}
	return installErr
}

func (d *outboxDirectory) close() {
	d.file.close()
	// The lock ends with the process at the latest.
	_ = d.lock.Unlock()
}

// createDirectory durably creates a directory and its parents, unless it exists.
func createDirectory(path string) error {
	info, err := os.Stat(path)
	if err == nil && !info.IsDir() {
		return errors.New("it is not a directory")
	}
	parent := filepath.Dir(path)
	if !errors.Is(err, fs.ErrNotExist) || parent == path {
		return err
	}
	if err := createDirectory(parent); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDirectory(parent)
}

func syncDirectory(path string) error {
	// Windows cannot sync a directory.
	if runtime.GOOS == "windows" {
		return nil
	}
	directory, err := os.Open(path)
	if err != nil {
		return err
	}
	defer directory.Close()
	return directory.Sync()
}
