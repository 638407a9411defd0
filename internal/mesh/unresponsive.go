package mesh

import (
	"context"
	"net"
	"sync"
	"time"
)

const (
	silentDialTimeout = time.Second // the dial timeout for an address that has not answered lately
	silentFor         = time.Minute // how long an address counts as silent
	maxSilent         = 1024
)

// unresponsiveAddrs remembers the addresses to which a dial has recently timed out. Later dials to them use a short timeout,
// so that they fail fast. It is safe for concurrent use.
type unresponsiveAddrs struct {
	mu     sync.Mutex
	silent map[string]time.Time // when each address was found unresponsive
}

// dial connects to addr. It waits at most silentDialTimeout if addr has not answered lately.
func (a *unresponsiveAddrs) dial(ctx context.Context, network Dialer, addr string) (net.Conn, error) {
	begun := time.Now()
	if a.isUnresponsive(addr, begun) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, silentDialTimeout)
		defer cancel()
	}
	conn, err := network.Dial(ctx, addr)
	if err == nil || time.Since(begun) >= silentDialTimeout {
		a.record(addr, err == nil, time.Now())
	}
	return conn, err
}

func (a *unresponsiveAddrs) isUnresponsive(addr string, now time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	since, ok := a.silent[addr]
	return ok && now.Sub(since) < silentFor
}

// record marks an address as unresponsive, or clears the mark if it has answered. Repeated failures do not prolong the mark.
// A marked address gets a shorter dial timeout, so a host on a slow link could otherwise stay marked for ever.
func (a *unresponsiveAddrs) record(addr string, answered bool, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	since, known := a.silent[addr]
	switch {
	case answered:
		delete(a.silent, addr)
	case !known || now.Sub(since) >= silentFor:
		if a.silent == nil || len(a.silent) >= maxSilent {
			a.silent = map[string]time.Time{}
		}
		a.silent[addr] = now
	}
}
