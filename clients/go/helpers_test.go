package meshstore_test

import (
	"math/rand"
	"sync"
	"testing"

	"meshstore"
	. "meshstore/internal/testcluster"
)

// single starts one node for a test that runs in parallel with the others.
func single(t *testing.T) (*Cluster, *meshstore.Client) {
	t.Parallel()
	cluster := Start(t, Options{})
	return cluster, cluster.Client()
}

// behindProxies returns settings with which a client reaches each node only through a proxy.
func behindProxies(t *testing.T, cluster *Cluster) (meshstore.Config, []*Proxy) {
	config := cluster.Config()
	var proxies []*Proxy
	for i, address := range config.Endpoints {
		proxies = append(proxies, NewProxy(t, address))
		config.Endpoints[i] = proxies[i].Address
	}
	return config, proxies
}

// inParallel runs the given number of copies of work, and returns a function that waits for them and checks their errors.
func inParallel(t *testing.T, copies int, work func(copy int) error) (wait func()) {
	var running sync.WaitGroup
	errs := make([]error, copies)
	for i := 0; i < copies; i++ {
		running.Add(1)
		go func(i int) {
			defer running.Done()
			errs[i] = work(i)
		}(i)
	}
	return func() {
		t.Helper()
		running.Wait()
		for _, err := range errs {
			Check(t, err)
		}
	}
}

func randomBytes(size int) []byte {
	content := make([]byte, size)
	rand.New(rand.NewSource(int64(size))).Read(content)
	return content
}

func keysOf(records []meshstore.Record) []string {
	var keys []string
	for _, record := range records {
		keys = append(keys, record.Key)
	}
	return keys
}
