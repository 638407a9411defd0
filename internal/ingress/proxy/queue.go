package proxy

import "errors"

// maxQueued is how many requests of one app may wait for a copy, or for a connection that no host has answered in time. Each
// holds memory and sockets for up to backlogTimeout. The number is Linux's default limit of a listen backlog, so the ingress
// holds no smaller a burst than a copy would by itself.
const maxQueued = 4096

var errQueueFull = errors.New("too many requests wait for a copy of the app")

// joinQueue gives the request a place in its app's queue, and reports whether it has one. The queue is only a count, and has
// no order. A request that a copy accepts in time never joins it.
func (e *exchange) joinQueue() bool {
	if e.queued {
		return true
	}
	length := &e.table.pools[e.target].noCopyCounter.queued
	for n := length.Load(); n < maxQueued && !e.queued; n = length.Load() {
		e.queued = length.CompareAndSwap(n, n+1)
	}
	return e.queued
}

func (e *exchange) leaveQueue() {
	if e.queued {
		e.queued = false
		e.table.pools[e.target].noCopyCounter.queued.Add(-1)
	}
}
