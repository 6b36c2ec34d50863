package storage

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"meshstore"
	pb "meshstore/meshstorev1"
)

func (s *store) CreateBackup(ctx context.Context, path string) error {
	return s.report(s.writeBackup(ctx, path), "create the backup %q", path)
}

// writeBackup gives the file its final name only once it is complete and synced to disk.
func (s *store) writeBackup(ctx context.Context, path string) error {
	if path == "" {
		return invalid("path", "path cannot be empty")
	}
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%w; choose another name", fs.ErrExist)
	}
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.partial")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if err := s.downloadBackup(ctx, file); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	if err := file.Close(); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}

func (s *store) downloadBackup(ctx context.Context, into io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewClusterClient(s.client).Backup(ctx, &pb.BackupRequest{})
	for err == nil {
		var part *pb.BackupPart
		if part, err = stream.Recv(); err == io.EOF {
			return nil
		} else if err == nil {
			_, err = into.Write(part.GetData())
		}
	}
	return err
}

func (s *store) RestoreFromBackup(_ context.Context, path string) error {
	refusal := &meshstore.Error{
		Kind:    meshstore.ErrRefused,
		Message: "a running cluster cannot be restored; stop its nodes, and make a new one with: meshstore backup restore " + path,
	}
	return s.report(refusal, "restore the backup %q", path)
}
