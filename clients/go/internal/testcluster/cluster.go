// Package testcluster starts real nodes for tests, with the command that MESHSTORE_BINARY names.
package testcluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"meshstore"
	pb "meshstore/meshstorev1"
)

// Patience is how long a test waits for anything. It only ends tests that would hang.
const Patience = 2 * time.Minute

// Options are the settings of a cluster.
type Options struct {
	// Nodes is the number of nodes. Default: 1.
	Nodes int
	// TLS creates certificates and a token in the folder tls of the cluster's directory.
	TLS bool
	// Storage and Limits are added to these sections of cluster.toml.
	Storage, Limits string
	// Tables are added to cluster.toml.
	Tables string
}

// Cluster is a set of nodes that ends with its test. Their ids begin at 1.
type Cluster struct {
	Dir string

	t     testing.TB
	tls   bool
	mu    sync.Mutex
	nodes []*node
}

type node struct {
	client, peer, http string
	arguments          []string
	process            *exec.Cmd
	exited             chan struct{}
}

// Start starts a cluster, and waits until all its nodes are ready.
func Start(t testing.TB, options Options) *Cluster {
	t.Helper()
	c := &Cluster{Dir: t.TempDir(), t: t, tls: options.TLS}
	config := fmt.Sprintf("[cluster]\nname = \"test\"\n[storage]\nengine = \"memory\"\nreserve_mib = 16\n%s\n[limits]\n%s\n",
		options.Storage, options.Limits)
	for id := 1; id == 1 || id <= options.Nodes; id++ {
		added := c.addNode()
		config += fmt.Sprintf("[[node]]\nid = %d\nclient = %q\npeer = %q\nhttp = %q\n", id, added.client, added.peer, added.http)
	}
	config += options.Tables
	c.writeConfig(config)
	if options.TLS {
		c.Command("security", "init", "tls")
		c.writeConfig(config + "[tls]\nca = \"tls/ca.crt\"\ncert = \"tls/node-{node}.crt\"\nkey = \"tls/node-{node}.key\"\n" +
			"[auth]\ntokens = \"tls/tokens.toml\"\n")
	}
	t.Cleanup(c.stop)
	for id := range c.nodes {
		c.Restart(id + 1)
	}
	for id := range c.nodes {
		c.WaitReady(id + 1)
	}
	return c
}

func (c *Cluster) addNode() *node {
	added := &node{client: FreeAddress(c.t), peer: FreeAddress(c.t), http: FreeAddress(c.t)}
	c.nodes = append(c.nodes, added)
	return added
}

func (c *Cluster) writeConfig(config string) {
	Check(c.t, os.WriteFile(filepath.Join(c.Dir, "cluster.toml"), []byte(config), 0o600))
}

// AddLearner adds a node without a vote, and returns its id.
func (c *Cluster) AddLearner() int {
	added := c.addNode()
	added.arguments = []string{"--learner", "--join", c.nodes[0].peer, "--client", added.client, "--peer", added.peer, "--http", added.http}
	c.Restart(len(c.nodes))
	c.WaitReady(len(c.nodes))
	return len(c.nodes)
}

// Restart starts a node that is not running, and does not wait for it.
func (c *Cluster) Restart(id int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	node := c.nodes[id-1]
	log, err := os.OpenFile(c.logFile(id), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	Check(c.t, err)
	defer log.Close()
	process := c.command(append([]string{"serve", "--node", fmt.Sprint(id), "--data", fmt.Sprint(id)}, node.arguments...))
	process.Stdout, process.Stderr = log, log
	node.process, node.exited = process, Spawn(c.t, process)
}

func (c *Cluster) logFile(id int) string { return filepath.Join(c.Dir, fmt.Sprint(id, ".log")) }

// WaitReady waits until a node serves calls.
func (c *Cluster) WaitReady(id int) {
	c.t.Helper()
	node := c.nodes[id-1]
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	Eventually(c.t, fmt.Sprintf("node %d is ready", id), func() bool {
		select {
		case <-node.exited:
			c.t.Fatalf("node %d has exited", id)
		default:
		}
		response, err := client.Get("http://" + node.http + "/readyz")
		if err != nil {
			return false
		}
		response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
}

// Kill kills a node, and waits for its end.
func (c *Cluster) Kill(id int) {
	c.Signal(id, syscall.SIGKILL)
	<-c.nodes[id-1].exited
}

// Stop lets a node stop in order, and waits for its end.
func (c *Cluster) Stop(id int) {
	c.t.Helper()
	c.Signal(id, syscall.SIGTERM)
	Next(c.t, c.nodes[id-1].exited)
}

// Signal sends a signal to a node, if it runs.
func (c *Cluster) Signal(id int, signal syscall.Signal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = c.nodes[id-1].process.Process.Signal(signal)
}

func (c *Cluster) stop() {
	for id, node := range c.nodes {
		if node.process == nil {
			continue
		}
		c.Kill(id + 1)
		if log, _ := os.ReadFile(c.logFile(id + 1)); c.t.Failed() {
			lines := strings.Split(string(log), "\n")
			if len(lines) > 12 {
				lines = lines[len(lines)-12:]
			}
			c.t.Logf("the log of node %d ends with:\n%s", id+1, strings.Join(lines, "\n"))
		}
	}
}

// Address returns the client address of a node.
func (c *Cluster) Address(id int) string { return c.nodes[id-1].client }

// URL returns a connection string with all nodes.
func (c *Cluster) URL() string {
	var addresses []string
	for _, node := range c.nodes {
		addresses = append(addresses, node.client)
	}
	return "meshstore://" + strings.Join(addresses, ",")
}

// Config returns the settings of a patient client, which with TLS is the administrator.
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

// Leader returns the id of a node that says that it leads.
func (c *Cluster) Leader(client *meshstore.Client) int {
	c.t.Helper()
	var leader int
	Eventually(c.t, "there is a leader", func() bool {
		members, err := pb.NewClusterClient(client).ListMembers(context.Background(), &pb.ListMembersRequest{})
		leader = int(members.GetLeaderId())
		return err == nil && leader != 0
	})
	return leader
}

// Command runs the meshstore command in the cluster's directory, as the administrator, and returns its output.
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
	for id := range c.nodes {
		c.Signal(id+1, syscall.SIGHUP)
	}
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
	binary := os.Getenv("MESHSTORE_BINARY")
	if binary == "" {
		c.t.Fatal("set MESHSTORE_BINARY to the absolute path of the meshstore command, or run clients/go/check")
	}
	command := exec.Command(binary, arguments...)
	// The developer's own variables are meant for other nodes.
	command.Dir, command.Env = c.Dir, []string{}
	return command
}

var (
	portsMu  sync.Mutex
	nextPort = 10000
)

// FreeAddress returns an address on this machine at which nobody listens. Its port is below those that the system gives to outgoing
// connections, so it is still free when a node restarts.
func FreeAddress(t testing.TB) string {
	portsMu.Lock()
	defer portsMu.Unlock()
	for tries := 0; tries < 1000; tries++ {
		nextPort++
		// Each test process has its own loopback address, so that two of them cannot choose the same port.
		address := fmt.Sprintf("127.%d.%d.%d:%d", 1+os.Getpid()>>16, os.Getpid()>>8&255, os.Getpid()&255, nextPort)
		if listener, err := net.Listen("tcp", address); err == nil {
			listener.Close()
			return address
		}
	}
	t.Fatal("no port is free")
	return ""
}
