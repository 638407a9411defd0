//go:build linux

package peers

import (
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// The check that checkedWeb has on each side.
const (
	checkInterval = 5 * time.Second
	checkTimeout  = time.Second
	checkFailures = 3
)

// partialLasts is the length of each fault. A side that still fails in the last healedFor of it has not healed it.
const (
	partialLasts = 35 * time.Second
	healedFor    = 3 * time.Second
)

// breakHalf causes the faults that leave a host running, one after the other.
func (s scenario) breakHalf() {
	check(s.b, s.via.try(s.deploy(checkedWeb, stopFirst)...).err)

	s.suffer(hangRows, func(_, _, victim *host) func() { return s.signal(victim, syscall.SIGSTOP, syscall.SIGCONT) })
	s.suffer(errorRows, func(_, _, victim *host) func() { return s.signal(victim, syscall.SIGUSR1, syscall.SIGUSR2) })
	if port := s.overlayPort(); port != 0 {
		s.suffer(overlayRows, func(_, _, victim *host) func() { return s.drop(victim, fmt.Sprint("udp dport ", port)) })
	}
	s.suffer(inboundRows, func(leader, other, victim *host) func() {
		return s.drop(victim, fmt.Sprintf("ip saddr { %s, %s } ct state new", leader.link.Addr, other.link.Addr))
	})
	s.suffer(followerCutRows, func(_, other, victim *host) func() { return s.cut(victim, other) })
	s.suffer(leaderCutRows, func(leader, _, victim *host) func() { return s.cut(victim, leader) })
}

// suffer measures the requests to all hosts during a fault of a follower.
func (s scenario) suffer(rows partialRows, cause func(leader, other, victim *host) (repair func())) {
	s.await("all hosts are in service", s.whole)
	if n, ok := s.system.(nomad); ok { // it does not always bring back what it has lost in a cut
		n.startRelays()
		n.scale(hostCount)
	}
	s.await("3 copies answer", func() bool { return len(s.serving()) == hostCount && sum(s.placement()) == hostCount })
	s.spread()
	hosts := s.byRole()
	before := s.startLoad(s.hosts)
	s.await("all requests succeed", before.calm)
	before.stop()

	repair, begun := cause(hosts[0], hosts[1], hosts[2]), time.Now()
	l := s.startLoad(s.hosts)
	time.Sleep(partialLasts)
	l.stop()
	repair()

	healed := l.lastFailure.Sub(begun)
	if s.note(rows.failed, float64(l.failed)); healed > partialLasts-healedFor {
		s.note(rows.healed, notHealed)
	} else {
		s.note(rows.healed, healed.Seconds())
	}
}

// drop drops the packets that reach a host from the switch and match an expression of nft.
func (s scenario) drop(h *host, match string) (repair func()) {
	nft := func(command string) { check(s.b, tiertest.Run("/", "ip", "netns", "exec", h.Netns, "nft", command)) }
	nft("table inet fault { chain faults { type filter hook prerouting priority -150; iifname eth0 " + match + " drop; }; }")
	return func() { nft("delete table inet fault") }
}

func (s scenario) cut(a, b *host) (repair func()) {
	first, second := s.drop(a, "ip saddr "+b.link.Addr), s.drop(b, "ip saddr "+a.link.Addr)
	return func() { first(); second() }
}

// signal breaks the copy of web on a host.
func (s scenario) signal(h *host, breaks, repairs syscall.Signal) (repair func()) {
	pid := h.copies()[0]
	check(s.b, syscall.Kill(pid, breaks))
	return func() {
		if slices.Contains(h.copies(), pid) { // else the check has replaced it
			syscall.Kill(pid, repairs)
		}
	}
}
