package main

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/version"
)

type etcdClient struct{ *clientv3.Client }

func connectEtcd(address string) store { return etcdClient{must(clientv3.NewFromURL(address))} }

func (c etcdClient) name() string { return "clientv3 " + version.Version }

func (c etcdClient) put(key string) int64 {
	return must(c.Put(ctx, key, string(value))).Header.Revision
}

func (c etcdClient) get(key string) []byte { return must(c.Get(ctx, key)).Kvs[0].Value }

func (c etcdClient) list(prefix string) int {
	return len(must(c.Get(ctx, prefix, clientv3.WithPrefix())).Kvs)
}

func (c etcdClient) watch(prefix string, after int64, count int) (received int) {
	watching, stop := context.WithCancel(ctx)
	defer stop()
	for response := range c.Watch(watching, prefix, clientv3.WithPrefix(), clientv3.WithRev(after+1)) {
		check(response.Err())
		if received += len(response.Events); received >= count {
			break
		}
	}
	return received
}

func (c etcdClient) grant(ttl time.Duration) lease {
	id := must(c.Grant(ctx, int64(ttl.Seconds()))).ID
	renewing, stop := context.WithCancel(ctx)
	renewals := must(c.KeepAlive(renewing, id))
	var isLost atomic.Bool
	go func() {
		for range renewals {
		}
		isLost.Store(true)
	}()
	return lease{
		isHeld: func() bool { return !isLost.Load() },
		revoke: func() {
			stop()
			must(c.Revoke(ctx, id))
		},
	}
}
