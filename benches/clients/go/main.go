// Runs the workloads of go_client.py with the Go client of meshstore or of etcd.
//
// usage: go-client meshstore|etcd HOST:PORT
//
// It prints the name of the client. Then it reads one request per line, and prints the number of items that succeeded.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

var (
	ctx   = context.Background()
	value = make([]byte, 256)
)

// store is the same work for both clients. Every error ends the program.
type store interface {
	name() string
	put(key string) (revision int64)
	get(key string) []byte
	// list reads the keys and values with a prefix, and counts them.
	list(prefix string) int
	// watch receives the changes after a revision until it has at least count, and counts them.
	watch(prefix string, after int64, count int) int
	// grant returns a lease that the client keeps alive.
	grant(ttl time.Duration) lease
}

type lease struct {
	isHeld func() bool
	revoke func()
}

type request struct {
	Operation  string
	Prefix     string
	Count      int
	Goroutines int
	Seconds    int
}

type driver struct {
	store store
	// beforePuts is the revision before the latest put request.
	beforePuts int64
	leases     []lease
}

func main() {
	connect := map[string]func(string) store{"meshstore": connectMeshstore, "etcd": connectEtcd}
	driver := driver{store: connect[os.Args[1]](os.Args[2])}
	fmt.Println(driver.store.name())
	for requests := json.NewDecoder(os.Stdin); requests.More(); {
		var next request
		check(requests.Decode(&next))
		fmt.Println(driver.run(next))
	}
}

func (d *driver) run(r request) int {
	key := func(i int) string { return fmt.Sprintf("%s%07d", r.Prefix, i) }
	duration := time.Duration(r.Seconds) * time.Second
	switch r.Operation {
	case "put":
		d.beforePuts = d.store.put("marker")
		return r.each(func(i int) bool { return d.store.put(key(i)) > d.beforePuts })
	case "get":
		return r.each(func(i int) bool { return len(d.store.get(key(i))) == len(value) })
	case "list":
		return d.store.list(r.Prefix)
	case "watch":
		return d.store.watch(r.Prefix, d.beforePuts, r.Count)
	case "grant":
		d.leases = make([]lease, r.Count)
		return r.each(func(i int) bool {
			d.leases[i] = d.store.grant(duration)
			return true
		})
	case "hold":
		time.Sleep(duration)
		return r.each(func(i int) bool { return d.leases[i].isHeld() })
	case "revoke":
		return r.each(func(i int) bool {
			d.leases[i].revoke()
			return true
		})
	}
	panic("unknown operation " + r.Operation)
}

// each divides the items among the goroutines, and counts those that succeed.
func (r request) each(attempt func(item int) bool) int {
	var succeeded atomic.Int64
	var running sync.WaitGroup
	for first := 0; first < r.Goroutines; first++ {
		running.Add(1)
		go func(first int) {
			defer running.Done()
			for item := first; item < r.Count; item += r.Goroutines {
				if attempt(item) {
					succeeded.Add(1)
				}
			}
		}(first)
	}
	running.Wait()
	return int(succeeded.Load())
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
