package testcluster

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Proxy is the network between a client and a node. It passes bytes on, and can delay or lose them.
type Proxy struct {
	Address string

	delay    atomic.Int64
	answered atomic.Int64
	deaf     atomic.Bool
	mu       sync.Mutex
	refusing bool
	open     []net.Conn
}

// NewProxy starts a proxy for the node at this address.
func NewProxy(t testing.TB, target string) *Proxy {
	proxy := &Proxy{Address: FreeAddress(t)}
	listener, err := net.Listen("tcp", proxy.Address)
	Check(t, err)
	t.Cleanup(func() {
		listener.Close()
		proxy.Cut()
	})
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			proxy.connect(client, target)
		}
	}()
	return proxy
}

func (p *Proxy) connect(client net.Conn, target string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.refusing {
		client.Close()
		return
	}
	node, err := net.Dial("tcp", target)
	if err != nil {
		client.Close()
		return
	}
	p.open = append(p.open, client, node)
	go p.pass(client, node, false)
	go p.pass(node, client, true)
}

func (p *Proxy) pass(from, to net.Conn, answers bool) {
	defer to.Close()
	buffer := make([]byte, 64<<10)
	for {
		length, err := from.Read(buffer)
		if err != nil {
			return
		}
		if answers && p.deaf.Load() {
			continue
		}
		if answers {
			p.answered.Add(int64(length))
			time.Sleep(time.Duration(p.delay.Load()))
		}
		if _, err := to.Write(buffer[:length]); err != nil {
			return
		}
	}
}

// Delay adds latency to each response.
func (p *Proxy) Delay(delay time.Duration) { p.delay.Store(int64(delay)) }

// LoseAnswers lets requests through, and drops all responses, until Heal.
func (p *Proxy) LoseAnswers() { p.deaf.Store(true) }

// Cut closes all connections, and refuses new ones until Heal.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refusing = true
	for _, connection := range p.open {
		connection.Close()
	}
	p.open = nil
}

// Heal closes all connections, since they may have lost bytes, and lets new ones work.
func (p *Proxy) Heal() {
	p.Cut()
	p.deaf.Store(false)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refusing = false
}

// Connections returns how many connections were made since the last Cut.
func (p *Proxy) Connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.open) / 2
}

// Answered returns how many bytes the node has sent through the proxy.
func (p *Proxy) Answered() int { return int(p.answered.Load()) }
