package main

import (
	"runtime"
	"time"

	"meshstore"
)

type meshstoreClient struct{ *meshstore.Client }

func connectMeshstore(address string) store {
	return meshstoreClient{must(meshstore.Connect(ctx, "meshstore://"+address))}
}

func (c meshstoreClient) name() string { return runtime.Version() }

func (c meshstoreClient) put(key string) int64 { return int64(must(c.State().Put(ctx, key, value))) }

func (c meshstoreClient) get(key string) []byte { return must(c.State().Get(ctx, key)).Value }

func (c meshstoreClient) list(prefix string) int { return len(must(c.State().List(ctx, prefix))) }

func (c meshstoreClient) watch(prefix string, after int64, count int) (received int) {
	watch := must(c.State().Watch(ctx, prefix, meshstore.After(uint64(after))))
	defer watch.Close()
	for event := range watch.Events() {
		if received += len(event.Changes); received >= count {
			break
		}
	}
	check(watch.Err())
	return received
}

func (c meshstoreClient) grant(ttl time.Duration) lease {
	granted := must(c.GrantLease(ctx, ttl))
	return lease{
		isHeld: func() bool { return granted.Err() == nil },
		revoke: func() { check(granted.Revoke(ctx)) },
	}
}
