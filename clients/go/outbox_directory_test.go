// The directory of an outbox: whose it is, and damage to its file.

package meshstore_test

import (
	"bytes"
	"errors"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

const pageBytes = 4096

// open returns the error with which a node's runner is created, and releases the directory.
func (s *site) open(t *testing.T, node string) error {
	client := offline(t)
	defer client.Close()
	return ErrorOf(client.EngineRunner(meshstore.EngineConfig{Mesh: "mesh", Node: node}, s.options))
}

func TestAnUnusableOutboxDirectoryIsRefused(t *testing.T) {
	t.Parallel()
	foreign := t.TempDir()
	Check(t, os.WriteFile(filepath.Join(foreign, "outbox.redb"), nil, 0o600))
	for part, options := range map[string]meshstore.EngineOptions{
		"Rust or Python":     {Outbox: foreign},
		"is not a directory": {Outbox: filepath.Join(foreign, "outbox.redb")},
		"not be negative":    {Outbox: filepath.Join(foreign, "new"), OutboxLimit: -1},
		"needs an Outbox":    {OutboxLimit: 1},
	} {
		Fails(t, (&site{options: options}).open(t, "a"), meshstore.ErrInvalidArgument, part)
	}
	Equal(t, len(Must(os.ReadDir(foreign))(t)), 1)

	site := newSite(t)
	Check(t, site.open(t, "b"))
	Equal(t, Must(os.Stat(site.options.Outbox))(t).Mode().Perm(), 0o700)
	Equal(t, Must(os.Stat(site.file()))(t).Mode().Perm(), 0o600)
	site.fill(t, "from a")
	Fails(t, site.open(t, "b"), meshstore.ErrInvalidArgument, `messages from the node "a"`)
	Check(t, site.open(t, "a"))
}

func TestAnOutboxFollowsARenamedNodeButNoOther(t *testing.T) {
	_, client := single(t)
	ctx, site := Context(t), newSite(t)
	archive := subscriber(t, client)
	site.drain(t, client)
	site.fill(t, "old name")
	Fails(t, launch(t, newRunner(t, client, "b", site.options)).wait(t), meshstore.ErrInvalidArgument, `messages from the node "a"`)
	Equal(t, len(takeAll(t, archive)), 0)

	node := Node(t, client, "a")
	rename := &pb.ModifyNodeRequest{MeshId: node.MeshId, NodeId: node.NodeId, Fields: &pb.NodeFields{NodeName: proto.String("renamed")}}
	Must(pb.NewTopologyClient(client).ModifyNode(ctx, rename))(t)
	renamed := launch(t, newRunner(t, client, "renamed", site.options))
	publishAll(t, renamed.EngineRunner, "new name")
	waitUntilSent(t, renamed.EngineRunner)
	Equal(t, takeAll(t, archive), []string{"old name", "new name"})
}

func TestADamagedOrMissingMessageIsReportedAndBlocksNoOthers(t *testing.T) {
	_, client := single(t)
	archive, site := subscriber(t, client), newSite(t)
	site.fill(t, "first", "will be damaged", "third", "fourth", "last")
	damaged := bytes.ReplaceAll(Must(os.ReadFile(site.file()))(t), []byte("will be damaged"), []byte("was now damaged"))
	Check(t, os.WriteFile(site.file(), damaged, 0o600))
	db := Must(bbolt.Open(site.file(), 0o600, nil))(t)
	Check(t, db.Update(func(tx *bbolt.Tx) error { return tx.Bucket([]byte("records")).Delete([]byte{0, 0, 0, 0, 0, 0, 0, 5}) }))
	Check(t, db.Close())

	site.drain(t, client)
	Equal(t, takeAll(t, archive), []string{"first", "third", "fourth"})
	Equal(t, len(site.refused), 2)
	for _, want := range []string{"message 2 of the outbox is damaged", "message 5 of the outbox is damaged"} {
		refused := <-site.refused
		Equal(t, refused.Message == nil && strings.HasPrefix(refused.Reason, want), true)
	}
}

func TestTheLossOfTheLatestCommitIsReported(t *testing.T) {
	_, client := single(t)
	archive := subscriber(t, client)
	arrived := 0
	// One of the first two pages describes the latest commit, and the other the one before.
	for page := 0; page < 2; page++ {
		site := newSite(t)
		site.fill(t, "earlier", "latest")
		content := Must(os.ReadFile(site.file()))(t)
		copy(content[page*pageBytes:], make([]byte, 512))
		Check(t, os.WriteFile(site.file(), content, 0o600))
		// The notice outlasts an engine that ends before it has joined.
		Check(t, site.open(t, "a"))
		site.drain(t, client)
		Equal(t, len(site.refused), 1)
		Equal(t, strings.Contains((<-site.refused).Reason, "accepted last may be lost"), true)
		arrived += len(takeAll(t, archive))
	}
	Equal(t, arrived, 3)
}

func TestAFileThatCannotBeReadIsRefusedAndKept(t *testing.T) {
	t.Parallel()
	site := newSite(t)
	site.fill(t, numbered(200)...)
	intact := Must(os.ReadFile(site.file()))(t)
	withoutPages := append(intact[:2*pageBytes:2*pageBytes], make([]byte, len(intact)-2*pageBytes)...)
	for _, content := range [][]byte{{}, intact[:100], intact[:3*pageBytes], withoutPages, randomBytes(len(intact))} {
		site := newSite(t)
		Check(t, os.MkdirAll(site.options.Outbox, 0o700))
		Check(t, os.WriteFile(site.file(), content, 0o600))
		Fails(t, site.open(t, "a"), meshstore.ErrInvalidArgument, "its file is damaged")
		Equal(t, Must(os.ReadFile(site.file()))(t), content)
	}
}

func TestRandomDamageNeverLosesAMessageSilently(t *testing.T) {
	_, client := single(t)
	archive, sent := subscriber(t, client), numbered(100)
	random := rand.New(rand.NewSource(1))
	refusedFiles, reportedMessages := 0, 0
	for round := 0; round < 40; round++ {
		site := newSite(t)
		site.fill(t, sent...)
		content := Must(os.ReadFile(site.file()))(t)
		// The structure of a page is at its start.
		pages := len(bytes.TrimRight(content, "\x00")) / pageBytes
		at := random.Intn(pages)*pageBytes + random.Intn([]int{32, 512, pageBytes}[round%3])
		content[at] ^= 1 << random.Intn(8)
		Check(t, os.WriteFile(site.file(), content, 0o600))
		if err := site.open(t, "a"); errors.Is(err, meshstore.ErrInvalidArgument) {
			refusedFiles++
			continue
		}
		site.drain(t, client)
		arrived := takeAll(t, archive)
		if len(arrived)+len(site.refused) < len(sent) || !isSubsequence(arrived, sent) {
			t.Fatalf("after damage at byte %d, %d messages were reported, and these have arrived: %q", at, len(site.refused), arrived)
		}
		reportedMessages += len(site.refused)
	}
	Equal(t, refusedFiles > 0 && reportedMessages > 0, true)
}

func isSubsequence(part, whole []string) bool {
	for _, item := range whole {
		if len(part) > 0 && part[0] == item {
			part = part[1:]
		}
	}
	return len(part) == 0
}
