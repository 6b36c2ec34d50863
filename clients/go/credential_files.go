package meshstore

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const byteOrderMark = "\ufeff"

// maxCredentialBytes is the size limit of a file. A bundle of all public CAs has about 250 KiB.
const maxCredentialBytes = 4 << 20

// descriptorPath matches the paths of file descriptors, whose numbers may later belong to other files.
var descriptorPath = regexp.MustCompile(`^/dev/stdin$|/fd/\d+$`)

// credentialFiles holds the last-read contents of a Config's credential files, valid or not.
type credentialFiles struct {
	ca, cert, key, token credentialFile
}

// credentialFile is always opened by its path, and compared by content. So it does not matter whether it is overwritten, renamed
// into place, or behind a symbolic link that is swapped, as in Kubernetes.
type credentialFile struct {
	// path is empty if the file is read only once, as a pipe must be.
	path       string
	content    string
	unreadable bool
}

func openCredentialFiles(config Config) (files credentialFiles, err error) {
	err = files.ca.open("ca", config.CAFile)
	if err == nil {
		err = files.cert.open("certificate", config.CertFile)
	}
	if err == nil {
		err = files.key.open("key", config.KeyFile)
	}
	if err == nil {
		err = files.token.open("token", config.TokenFile)
	}
	return files, err
}

func (f *credentialFiles) mayChange() bool {
	return f.ca.path != "" || f.cert.path != "" || f.key.path != "" || f.token.path != ""
}

func (f *credentialFiles) hasUnreadable() bool {
	return f.ca.unreadable || f.cert.unreadable || f.key.unreadable || f.token.unreadable
}

func (f *credentialFiles) reread() {
	for _, file := range []*credentialFile{&f.ca, &f.cert, &f.key, &f.token} {
		if file.path != "" {
			file.unreadable = file.read(file.path) != nil
		}
	}
}

func (f *credentialFile) open(field, path string) error {
	if path == "" {
		return nil
	}
	err := f.read(path)
	if err != nil && (field == "key" || field == "token") {
		// Omit the path, in case the secret itself was passed by mistake.
		return invalid(field, "its file cannot be read: %v", errors.Unwrap(err))
	}
	if err == nil && canBeReadAgain(path) {
		// The program may change its working directory.
		f.path, err = filepath.Abs(path)
	}
	if err != nil {
		return invalid(field, "%v", err)
	}
	return nil
}

// read keeps the previous content if it fails.
func (f *credentialFile) read(path string) error {
	content, err := readHead(path, maxCredentialBytes+1)
	if len(content) > maxCredentialBytes {
		reason := fmt.Errorf("it has more than %d MiB, so it is no credential", maxCredentialBytes>>20)
		return &fs.PathError{Op: "read", Path: path, Err: reason}
	}
	if err == nil {
		f.content = strings.TrimPrefix(string(content), byteOrderMark)
	}
	return err
}

// readHead reads at most limit bytes of a file.
func readHead(path string, limit int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.LimitReader(file, limit))
}

func canBeReadAgain(path string) bool {
	info, err := os.Stat(path)
	return (err != nil || info.Mode().IsRegular()) && !descriptorPath.MatchString(path)
}
