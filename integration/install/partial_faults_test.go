//go:build linux

package install

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"sync"
	"time"
)

// The times within which requests must succeed again.
const (
	healsNetwork = 15 * time.Second // also a copy
	healsDisk    = 30 * time.Second
)

type faultKind int

const (
	ofNetwork faultKind = iota
	ofDisk
	ofCopy
	harmless
)

// partialFault is a fault that leaves its host running.
type partialFault struct {
	name         string
	kind         faultKind
	loadsMachine bool // it would disturb the meshes of other tests
	// cause begins the fault on a follower. beside is the other follower.
	cause func(w *ward, on, beside *host) harm
}

// harm describes a fault that has begun.
type harm struct {
	healsWithin time.Duration
	grace       time.Duration                  // how much longer an app with one copy waits for a new one
	blocks      func(s *stream, to *host) bool // the copy on that host cannot serve the stream
	spares      func(s *stream) bool           // no mesh could save the stream
	cordons     bool                           // two such faults are beyond the failure gate
	costsVoter  bool                           // two such faults may cost the quorum, which then is the cause to name
	sickHost    *host                          // is to lose its copies
	named       string                         // a regular expression for the cause in a message; empty: no message
	repair      func()
}

var noInbound = partialFault{name: "no inbound connections", kind: ofNetwork, cause: func(w *ward, on, _ *host) harm {
	return harm{
		healsWithin: healsNetwork, grace: 5 * time.Second, cordons: true, costsVoter: true, sickHost: on, named: on.Name + " cannot be reached",
		blocks: func(s *stream, to *host) bool { return to == on && s.at != on },
		spares: func(s *stream) bool { return s.at == on && s.by != byService },
		repair: w.drop(on, "inbound", "ct state new"),
	}
}}

var hungDisk = partialFault{name: "disk hangs", kind: ofDisk, cause: func(w *ward, on, _ *host) harm {
	w.sh("fsfreeze --freeze $0", on.DiskPath())
	thaw := sync.OnceFunc(func() { w.sh("fsfreeze --unfreeze $0", on.DiskPath()) })
	w.Cleanup(thaw)
	on.try("pkill", "-KILL", "-f", "fragile lon[e]") // only one host has it
	return diskHarm(on, "disk hangs", thaw)
}}

var partialFaults = []partialFault{
	{name: "cut between followers", kind: ofNetwork, cause: func(w *ward, on, beside *host) harm { return w.cut(on, beside, true) }},
	{name: "cut from the leader", kind: ofNetwork, cause: func(w *ward, on, _ *host) harm { return w.cut(on, w.leader, true) }},
	{name: "one direction", kind: ofNetwork, cause: func(w *ward, on, beside *host) harm { return w.cut(on, beside, false) }},
	noInbound,
	{name: "port of the overlay", kind: ofNetwork, cause: func(w *ward, on, _ *host) harm {
		return harm{
			healsWithin: healsNetwork, cordons: true, named: "port 7949",
			blocks: func(s *stream, to *host) bool { return s.app == "web" && (to == on) != (s.at == on) },
			repair: w.drop(on, "overlay", "udp dport 7949"),
		}
	}},
	{name: "flapping link", kind: ofNetwork, cause: (*ward).flap},

	hungDisk,
	{name: "disk read-only", kind: ofDisk, cause: func(w *ward, on, _ *host) harm {
		w.sh(`sync -f $0; mount -o remount,errors=remount-ro $0; echo test >/sys/fs/ext4/$(basename $(findmnt -no SOURCE $0))/trigger_fs_error`, on.DiskPath())
		return diskHarm(on, "read-only", func() { // only a new mount ends that state
			if err := errors.Join(on.Crash(w.Context()), on.Remount()); err != nil {
				w.Fatal(err)
			}
			on.PowerOn(w.T)
		})
	}},
	{name: "disk full", kind: ofDisk, cause: func(w *ward, on, _ *host) harm {
		w.sh(`fallocate -l 4G $0/ballast 2>/dev/null || true`, on.DiskPath())
		return diskHarm(on, "disk full", func() { w.sh("rm $0/ballast", on.DiskPath()) })
	}},

	{name: "copy hangs", kind: ofCopy, cause: func(_ *ward, on, _ *host) harm { return signalCopies(on, "STOP", "CONT") }},
	{name: "copy answers 500", kind: ofCopy, cause: func(_ *ward, on, _ *host) harm { return signalCopies(on, "USR1", "USR2") }},
	{name: "copy hangs on a busy host", kind: ofCopy, loadsMachine: true, cause: func(w *ward, on, _ *host) harm {
		stop := w.overload()
		h := signalCopies(on, "STOP", "CONT")
		resume := h.repair
		h.repair = func() { stop(); resume() }
		return h
	}},

	{name: "packet loss", kind: harmless, cause: func(w *ward, on, _ *host) harm {
		return harm{spares: func(*stream) bool { return true }, repair: w.drop(on, "loss", "numgen random mod 10 < 3")} // TCP may need longer than a request waits
	}},
	{name: "CPU overload", kind: harmless, loadsMachine: true, cause: func(w *ward, _, _ *host) harm { return harm{repair: w.overload()} }},
	{name: "restart of the agents", kind: harmless, cause: func(w *ward, _, _ *host) harm {
		for _, h := range w.hosts {
			h.must("systemctl", "restart", "ganglion")
		}
		return harm{repair: func() {}}
	}},
}

// drop drops the packets that reach a host from the switch and match an expression of nft.
func (w *ward) drop(h *host, table, match string) (repair func()) {
	w.sh(`ip netns exec $0 nft "$1"`, h.Netns, dropRules(table, match))
	return func() { w.sh("ip netns exec $0 nft delete table inet $1", h.Netns, table) }
}

// dropRules come after connection tracking, and before any translation.
func dropRules(table, match string) string {
	return fmt.Sprintf("table inet %s { chain faults { type filter hook prerouting priority -150; iifname eth0 %s drop; }; }", table, match)
}

// cut drops the packets from b to a, and with both those from a to b.
func (w *ward) cut(a, b *host, both bool) harm {
	h := cutHarm(a, b)
	h.costsVoter = b == w.leader
	h.repair = w.drop(a, "cut", "ip saddr "+b.addr)
	if both {
		first, second := h.repair, w.drop(b, "cut", "ip saddr "+a.addr)
		h.repair = func() { first(); second() }
	}
	return h
}

func cutHarm(a, b *host) harm {
	return harm{
		healsWithin: healsNetwork, named: fmt.Sprintf("%s cannot be reached.* from %s|%[2]s cannot be reached.* from %[1]s", a.Name, b.Name),
		blocks: func(s *stream, to *host) bool { return s.at == a && to == b || s.at == b && to == a },
	}
}

// flap cuts two hosts for 9 s of every 15.
func (w *ward) flap(a, b *host) harm {
	const script = `while nft "$0"; do sleep 9; nft delete table inet flap; sleep 6; done`
	ctx, cancel := context.WithCancel(w.Context())
	cmd := exec.CommandContext(ctx, "ip", "netns", "exec", a.Netns, "sh", "-c", script, dropRules("flap", "ip saddr "+b.addr))
	if err := cmd.Start(); err != nil {
		w.Fatal(err)
	}

	h := cutHarm(a, b)
	h.repair = func() {
		cancel()
		cmd.Wait()
		w.sh("ip netns exec $0 nft 'add table inet flap; delete table inet flap'", a.Netns)
	}
	return h
}

func diskHarm(on *host, named string, repair func()) harm {
	return harm{
		healsWithin: healsDisk, cordons: true, costsVoter: true, sickHost: on, named: named,
		repair: repair, blocks: func(_ *stream, to *host) bool { return to == on },
	}
}

// signalCopies breaks the copies of web and bare on a host. Of these, only web has a check that restarts it.
func signalCopies(on *host, breaks, repairs string) harm {
	const copies = "fragile (we[b]|bar[e]) "
	on.must("pkill", "-"+breaks, "-f", copies)
	return harm{
		healsWithin: healsNetwork, named: "bare/. fails",
		blocks: func(s *stream, to *host) bool { return s.app != "lone" && to == on },
		repair: func() { on.must("pkill", "-"+repairs, "-f", copies) },
	}
}

// overload keeps all cores busy. It returns when the kernel's figure of pressure shows that.
func (w *ward) overload() (stop func()) {
	w.victim.must("systemd-run", "--unit=hog", "sh", "-c", fmt.Sprintf("for i in $(seq %d); do sh -c 'while :; do :; done' & done; wait", 6*runtime.NumCPU()))
	w.victim.await(func() error { return runScript(w.victim, `grep -qE '^some avg10=([7-9].|100)\.' /proc/pressure/cpu`) })
	return func() { w.victim.must("systemctl", "stop", "hog") }
}
