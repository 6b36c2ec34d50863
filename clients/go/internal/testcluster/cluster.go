// Package testcluster extends meshstoretest with features that only this module's tests need: learners, tokens, proxies and
// assertions.
package testcluster

import (
	"encoding/json"
	"fmt"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"meshstore"
	"meshstore/meshstoretest"
)

// Patience is how long a test waits for anything. It only ends tests that would hang.
const Patience = 2 * time.Minute

// Options are those of the fixture, except that the default is one node.
type Options = meshstoretest.Options

// Cluster is a set of nodes that ends with its test. Their ids begin at 1.
type Cluster struct {
	*meshstoretest.Cluster

	t         testing.TB
	tls       bool
	addresses []string
}

// Start starts a cluster, and waits until all its nodes are ready.
func Start(t testing.TB, options Options) *Cluster {
	t.Helper()
	if os.Getenv("MESHSTORE_BINARY") == "" {
		t.Fatal("set MESHSTORE_BINARY to the absolute path of the meshstore command, or run clients/go/check")
	}
	if options.Nodes == 0 {
		options.Nodes = 1
	}
	options.Settings = append([]string{"storage.engine=memory"}, options.Settings...)
	fixture := meshstoretest.Start(t, options)
	c := &Cluster{Cluster: fixture, t: t, tls: options.TLS, addresses: fixture.Config().Endpoints}
	t.Cleanup(c.showLogsOnFailure)
	return c
}

type nodeStatus struct {
	PID  int
	Peer string
}

// nodes describes the nodes that `meshstore dev` runs.
func (c *Cluster) nodes() []nodeStatus {
	var status struct{ Nodes []nodeStatus }
	Check(c.t, json.Unmarshal([]byte(c.Run("status", "--json")), &status))
	return status.Nodes
}

// AddLearner adds a non-voting node, and returns its id. It runs outside of `meshstore dev`, which adds only voters.
func (c *Cluster) AddLearner() int {
	c.t.Helper()
	c.addresses = append(c.addresses, FreeAddress(c.t))
	id := len(c.addresses)
	health := FreeAddress(c.t)
	log := Must(os.Create(c.logFile(id)))(c.t)
	defer log.Close()
	process := c.command([]string{
		"serve", "--config=dev.toml", "--node", strconv.Itoa(id), "--data", fmt.Sprint("node-", id), "--learner",
		"--join", c.nodes()[0].Peer, "--client", c.Address(id), "--peer", FreeAddress(c.t), "--http", health,
	})
	process.Stderr = log
	exited := Spawn(c.t, process)
	c.t.Cleanup(func() {
		_ = process.Process.Kill()
		<-exited
	})
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	Eventually(c.t, "the learner is ready", func() bool {
		select {
		case <-exited:
			c.t.Fatal("the learner has exited")
		default:
		}
		response, err := client.Get("http://" + health + "/readyz")
		if err != nil {
			return false
		}
		response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
	return id
}

// Reload tells the nodes to read their tokens again, and does not wait for that.
func (c *Cluster) Reload() {
	for _, node := range c.nodes() {
		if node.PID != 0 {
			Check(c.t, syscall.Kill(node.PID, syscall.SIGHUP))
		}
	}
}

func (c *Cluster) logFile(id int) string { return filepath.Join(c.Dir, fmt.Sprintf("node-%d.log", id)) }

func (c *Cluster) showLogsOnFailure() {
	if !c.t.Failed() {
		return
	}
	for id := 1; id <= len(c.addresses); id++ {
		log, _ := os.ReadFile(c.logFile(id))
		lines := strings.Split(string(log), "\n")
		if len(lines) > 12 {
			lines = lines[len(lines)-12:]
		}
		c.t.Logf("the log of node %d ends with:\n%s", id, strings.Join(lines, "\n"))
	}
}

// Address returns the client address of a node.
func (c *Cluster) Address(id int) string { return c.addresses[id-1] }

// URL returns a connection string with all nodes.
func (c *Cluster) URL() string { return "meshstore://" + strings.Join(c.addresses, ",") }

// Config returns a client configuration with a long deadline. With TLS, it has the administrator's credentials.
func (c *Cluster) Config() meshstore.Config {
	config, err := meshstore.ParseConfig(c.URL() + "?deadline=30s")
	Check(c.t, err)
	if c.tls {
		config.CAFile, config.TokenFile = filepath.Join(c.Dir, "tls/ca.crt"), filepath.Join(c.Dir, "tls/admin.token")
	}
	return config
}

// Client returns a client with Config.
func (c *Cluster) Client() *meshstore.Client { return Connect(c.t, c.Config()) }

// ID returns the number of a node that the fixture has named, such as the leader.
func (c *Cluster) ID(node meshstoretest.Nodes) int { return Must(strconv.Atoi(string(node)))(c.t) }

// Command runs the CLI in the cluster's directory, as the administrator, and returns its output.
func (c *Cluster) Command(arguments ...string) string {
	c.t.Helper()
	command := c.command(arguments)
	command.Env = append(command.Env, c.Environment()...)
	var errors strings.Builder
	command.Stderr = &errors
	output, err := command.Output()
	if err != nil {
		c.t.Fatalf("meshstore %s: %v\n%s", strings.Join(arguments, " "), err, &errors)
	}
	return string(output)
}

// NewToken creates a token for a service. The nodes accept it a moment later.
func (c *Cluster) NewToken(service string) string {
	var created struct{ Token string }
	Check(c.t, json.Unmarshal([]byte(c.Command("security", "token", "add", "tls", "--service", service, "--json")), &created))
	c.Reload()
	return created.Token
}

// Environment returns the variables with which a program finds the cluster.
func (c *Cluster) Environment() []string {
	variables := []string{"MESHSTORE_ENDPOINTS=" + c.URL() + "?deadline=30s"}
	if config := c.Config(); c.tls {
		variables = append(variables, "MESHSTORE_CA="+config.CAFile, "MESHSTORE_TOKEN_FILE="+config.TokenFile)
	}
	return variables
}

func (c *Cluster) command(arguments []string) *exec.Cmd {
	command := exec.Command(os.Getenv("MESHSTORE_BINARY"), arguments...)
	// The developer's own variables are meant for other nodes.
	command.Dir, command.Env = c.Dir, []string{}
	return command
}

// FreeAddress returns an address at which nobody listens, and which no cluster chooses during the test. As in `meshstore dev`, the
// port is below the ephemeral range, and is reserved by a UDP socket with the same number.
func FreeAddress(t testing.TB) string {
	for _, offset := range rand.Perm(10_000) {
		address := fmt.Sprint("127.0.0.1:", 10_000+offset)
		claim, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		if canListen(address) {
			t.Cleanup(func() { claim.Close() })
			return address
		}
		claim.Close()
	}
	t.Fatal("no port from 10000 to 19999 is free")
	return ""
}

func canListen(address string) bool {
	// A process that another test forks meanwhile would keep the listener open until its exec.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	listener, err := net.Listen("tcp", address)
	return err == nil && listener.Close() == nil
}
