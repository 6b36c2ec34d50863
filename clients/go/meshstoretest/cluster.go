// Package meshstoretest runs real nodes for tests, with fault injection: a fixture around `meshstore dev`.
//
// It runs the binary specified by MESHSTORE_BINARY, or else meshstore from the PATH. A fault is active when its method returns, and
// lasts until Heal. Any error fails the test, so call the methods from the test's goroutine.
package meshstoretest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"meshstore"
)

// Nodes selects nodes by ID, such as "2" or "1,3", or by role.
type Nodes string

// The roles are looked up when a fault is injected.
const (
	Leader    Nodes = "leader"
	Follower  Nodes = "follower"
	Followers Nodes = "followers"
	All       Nodes = "all"
	// Clients can be one side of a partition.
	Clients Nodes = "clients"
)

// Options describe a cluster. The zero value is three nodes.
type Options struct {
	// Nodes is the number of nodes, up to 9.
	Nodes int
	// TLS generates certificates and a token, and requires them.
	TLS bool
	// Load has the paths of mesh files, manifests or a backup.
	Load []string
	// Settings are those of cluster.toml, like "raft.lease_reads=true".
	Settings []string
}

// Cluster is a set of nodes on free ports that is stopped when its test ends. A failed test logs its timeline.
type Cluster struct {
	// Dir has the nodes' data and logs.
	Dir string

	t      testing.TB
	binary string
}

type status struct {
	Directory   string
	Endpoints   []string
	Environment map[string]string
}

// Start starts a cluster, and waits until its nodes are ready.
func Start(t testing.TB, options Options) *Cluster {
	t.Helper()
	c := &Cluster{t: t, binary: os.Getenv("MESHSTORE_BINARY")}
	if c.binary == "" {
		c.binary = "meshstore"
	}
	supervisor := exec.Command(c.binary, options.arguments()...)
	var stderr strings.Builder
	supervisor.Stderr = &stderr
	stdin, err := supervisor.StdinPipe()
	c.check(err)
	stdout, err := supervisor.StdoutPipe()
	c.check(err)
	if err := supervisor.Start(); err != nil {
		t.Fatalf("cannot run %s: %v; install it, or set MESHSTORE_BINARY", c.binary, err)
	}
	stop := func() error {
		stdin.Close()
		return supervisor.Wait()
	}
	var started status
	if json.NewDecoder(stdout).Decode(&started) != nil {
		err := stop()
		c.check(failure(err, stderr.String()))
	}
	c.Dir = started.Directory
	t.Cleanup(func() { c.check(stop()) })
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("The timeline of the cluster:\n%s", c.Run("timeline"))
		}
	})
	return c
}

func (o Options) arguments() []string {
	arguments := []string{"dev", "--json", "--until-stdin"}
	if o.Nodes != 0 {
		arguments = append(arguments, "--nodes="+strconv.Itoa(o.Nodes))
	}
	if o.TLS {
		arguments = append(arguments, "--tls")
	}
	for _, path := range o.Load {
		arguments = append(arguments, "--load="+path)
	}
	for _, setting := range o.Settings {
		arguments = append(arguments, "--set="+setting)
	}
	return arguments
}

// Config returns a client configuration. With TLS, it has the administrator's credentials.
func (c *Cluster) Config() meshstore.Config {
	c.t.Helper()
	var now status
	c.runJSON("status", &now)
	return meshstore.Config{
		Endpoints: now.Endpoints,
		CAFile:    now.Environment["MESHSTORE_CA"],
		TokenFile: now.Environment["MESHSTORE_TOKEN_FILE"],
	}
}

// Client returns a new client, which is closed when the test ends.
func (c *Cluster) Client() *meshstore.Client {
	c.t.Helper()
	client, err := meshstore.ConnectConfig(context.Background(), c.Config())
	c.check(err)
	c.t.Cleanup(func() { client.Close() })
	return client
}

// Leader waits for a leader that has a majority, and returns its id.
func (c *Cluster) Leader() Nodes {
	c.t.Helper()
	return c.askForNode("leader")
}

// Partition isolates one group from all other nodes, or several groups from each other. It also accepts a shape instead of groups:
// "halves", "bridge" or "ring".
func (c *Cluster) Partition(groups ...Nodes) {
	c.t.Helper()
	words := []string{"partition"}
	for _, group := range groups {
		words = append(words, string(group))
	}
	c.Run(words...)
}

// PartitionOneWay blocks all traffic from the first group to the second.
func (c *Cluster) PartitionOneWay(from, to Nodes) {
	c.t.Helper()
	c.Run("partition", "--one-way", string(from), string(to))
}

// Kill kills nodes with SIGKILL.
func (c *Cluster) Kill(nodes Nodes) {
	c.t.Helper()
	c.Run("kill", string(nodes))
}

// Pause freezes nodes with SIGSTOP.
func (c *Cluster) Pause(nodes Nodes) {
	c.t.Helper()
	c.Run("pause", string(nodes))
}

// Resume resumes paused nodes.
func (c *Cluster) Resume(nodes Nodes) {
	c.t.Helper()
	c.Run("resume", string(nodes))
}

// Restart restarts nodes one at a time. Running nodes are stopped first.
func (c *Cluster) Restart(nodes Nodes) {
	c.t.Helper()
	c.Run("restart", string(nodes))
}

// Delay adds latency to all traffic to and from the nodes.
func (c *Cluster) Delay(nodes Nodes, by time.Duration) {
	c.t.Helper()
	c.Run("delay", string(nodes), milliseconds(by))
}

// Skew sets the wall clock of nodes ahead, or back if by is negative.
func (c *Cluster) Skew(nodes Nodes, by time.Duration) {
	c.t.Helper()
	c.Run("skew", string(nodes), milliseconds(by))
}

// SlowDisk adds latency to each disk sync on the nodes.
func (c *Cluster) SlowDisk(nodes Nodes, by time.Duration) {
	c.t.Helper()
	c.Run("slow-disk", string(nodes), milliseconds(by))
}

// FillDisk simulates a full disk on the nodes.
func (c *Cluster) FillDisk(nodes Nodes) {
	c.t.Helper()
	c.Run("fill-disk", string(nodes))
}

// Lag delays applying committed writes on the nodes by up to the given duration.
func (c *Cluster) Lag(nodes Nodes, by time.Duration) {
	c.t.Helper()
	c.Run("lag", string(nodes), milliseconds(by))
}

// DropAnswers makes nodes execute writes but drop the given percentage of responses.
func (c *Cluster) DropAnswers(nodes Nodes, percent int) {
	c.t.Helper()
	c.Run("drop-answers", string(nodes), "--percent="+strconv.Itoa(percent))
}

// Add adds a voter, and returns its id.
func (c *Cluster) Add() Nodes {
	c.t.Helper()
	return c.askForNode("add")
}

// Remove removes a node permanently.
func (c *Cluster) Remove(node Nodes) {
	c.t.Helper()
	c.Run("remove", string(node))
}

// Heal clears all faults, starts the nodes that are down, and waits until all are ready.
func (c *Cluster) Heal() {
	c.t.Helper()
	c.Run("heal")
}

// Chaos injects faults on a seeded schedule while body runs, and then heals the cluster.
func (c *Cluster) Chaos(seed uint64, body func()) {
	c.t.Helper()
	c.Run("chaos", "--seed", strconv.FormatUint(seed, 10))
	defer c.Heal()
	body()
}

// Run runs any command of `meshstore dev` on this cluster, such as timeline, and returns its output.
func (c *Cluster) Run(words ...string) string {
	c.t.Helper()
	command := exec.Command(c.binary, append([]string{"dev", "--cluster", c.Dir}, words...)...)
	var stderr strings.Builder
	command.Stderr = &stderr
	output, err := command.Output()
	if err != nil {
		c.check(failure(err, stderr.String()))
	}
	return string(output)
}

func (c *Cluster) runJSON(command string, result any) {
	c.t.Helper()
	c.check(json.Unmarshal([]byte(c.Run(command, "--json")), result))
}

func (c *Cluster) askForNode(command string) Nodes {
	c.t.Helper()
	var result struct{ Nodes [1]json.Number }
	c.runJSON(command, &result)
	return Nodes(result.Nodes[0])
}

func (c *Cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("meshstore dev: %v", err)
	}
}

// failure is the error of a failed command, which it wrote in JSON or as text.
func failure(exit error, stderr string) error {
	var result struct{ Error struct{ Message string } }
	if json.Unmarshal([]byte(stderr), &result) == nil {
		stderr = result.Error.Message
	}
	return fmt.Errorf("%s (%v)", strings.TrimPrefix(strings.TrimSpace(stderr), "error: "), exit)
}

func milliseconds(duration time.Duration) string { return fmt.Sprintf("%dms", duration.Milliseconds()) }
