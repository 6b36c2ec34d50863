package meshstore_test

import (
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"meshstore"
	. "meshstore/internal/testcluster"
)

func writeFile(t *testing.T, path, content string) {
	Check(t, os.WriteFile(path, []byte(content), 0o600))
}

// revoke returns when the node refuses the token.
func revoke(t *testing.T, cluster *Cluster, token string) {
	cluster.Command("security", "token", "revoke", "tls", strings.Split(token, "_")[1])
	cluster.Reload()
	Eventually(t, "the node refuses the token", func() bool { return isRefused(t, withToken(cluster, token)) })
}

func TestCallsAndWatchesOutliveTheirToken(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{TLS: true}), Context(t)
	cluster.Command("policy", "grant", "service/billing", "write", "state")
	config := cluster.Config()
	config.TokenFile = filepath.Join(cluster.Dir, "token")
	// Without a session, a write is repeated only if it was certainly not executed.
	config.DisableExactlyOnce = true
	token := knownToken(t, cluster, "billing")
	writeFile(t, config.TokenFile, token)
	client := Connect(t, config)
	watch := Must(client.State().Watch(ctx, "", meshstore.Now()))(t)

	var isLast atomic.Bool
	var revisions []uint64
	done := make(chan error, 1)
	go func() {
		for {
			stop := isLast.Load()
			revision, err := client.State().Put(ctx, "key", nil)
			revisions = append(revisions, revision)
			if stop || err != nil {
				done <- err
				return
			}
		}
	}()
	for round := 0; round < 3; round++ {
		previous := token
		token = knownToken(t, cluster, "billing")
		writeFile(t, config.TokenFile, token)
		revoke(t, cluster, previous)
	}
	isLast.Store(true)
	Check(t, Next(t, done))
	for _, revision := range revisions {
		Equal(t, Next(t, watch.Events()).Revision, revision)
	}

	writeFile(t, config.TokenFile, "")
	revoke(t, cluster, token)
	Fails(t, ErrorOf(client.State().Put(ctx, "key", nil)), meshstore.ErrUnauthenticated, "revoked", "cannot be used")
	Next(t, watch.Events())
	Fails(t, watch.Err(), meshstore.ErrUnauthenticated, "revoked")
}

func TestATokenMayComeFromAPipe(t *testing.T) {
	t.Parallel()
	cluster := Start(t, Options{TLS: true})
	config := cluster.Config()
	config.TokenFile = filepath.Join(cluster.Dir, "pipe")
	Check(t, syscall.Mkfifo(config.TokenFile, 0o600))
	go os.WriteFile(config.TokenFile, []byte("no token"), 0o600)
	// A regular file with this content would be read again, which for a pipe would never return.
	Fails(t, ErrorOf(meshstore.ConnectConfig(Context(t), config)), meshstore.ErrInvalidArgument, "token")
	go os.WriteFile(config.TokenFile, []byte(knownToken(t, cluster, "billing")), 0o600)
	Connect(t, config)
}
