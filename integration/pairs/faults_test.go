package pairs

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

type faultKind string

const (
	// These last until the history ends them.
	powerLoss faultKind = "power loss"
	agentKill faultKind = "kill of the agent"
	isolation faultKind = "isolation"
	linkCut   faultKind = "cut of a link"
	fullDisk  faultKind = "full disk"

	// These happen to a host that is off.
	diskRollback faultKind = "disk put back"
	diskLoss     faultKind = "loss of a copy's directory"

	// These are operations that take a host away at some later time.
	reboot    faultKind = "reboot"
	removal   faultKind = "removal"
	departure faultKind = "departure"
)

// fault is a time in which a host is not sound.
type fault struct {
	kind       faultKind
	host, peer string
	from, to   time.Time // to is zero until the end
	undo       func()
	forced     bool // of a removal: the user has given its data up
}

var faultKinds = append(slices.Clone(outages),
	step{weight: 2, do: func(h *history, on subject) { h.putBack(on.host) }},
	step{weight: 1, do: func(h *history, on subject) { h.loseDirectory(on.host, on.copy) }},
)

// outages are the faults that change no file.
var outages = []step{
	{weight: 4, do: func(h *history, on subject) { h.powerOff(on.host) }},
	{weight: 5, do: func(h *history, on subject) { // the home is lost for long enough to be replaced
		h.powerOff(cmp.Or(h.homeOf(on.copy), on.host))
		if h.wait(lostAfter + 10*time.Second); !on.failsOver() {
			_ = on.coin() && h.followFirstTrouble() || h.followRemedies()
		}
	}},
	{weight: 2, do: func(h *history, on subject) {
		h.inject(&fault{kind: agentKill, host: on.host, undo: func() { h.world.start(on.host) }})
		h.world.kill(on.host)
	}},
	{weight: 3, do: func(h *history, on subject) { h.isolate(on.host) }},
	{weight: 2, do: func(h *history, on subject) { h.cutLink(on.host, on.anyHost()) }},
	{weight: 3, do: func(h *history, on subject) { h.fill(on.host, pick(on.rng, []int64{0, 20 << 20})) }},
	{weight: 1, do: func(h *history, on subject) { h.useUpInodes(on.host, pick(on.rng, []int{0, 10})) }},
}

func (h *history) inject(f *fault) *fault {
	h.lookAtMirrors()
	if f.undo != nil {
		h.say("fault: %s %s %s", f.kind, f.host, f.peer)
		h.refusal = nil // a new fault outdates the advice of an earlier refusal
	}
	f.from, h.faults = time.Now(), append(h.faults, f)
	return f
}

func (h *history) end(f *fault) {
	h.say("end of: %s %s %s", f.kind, f.host, f.peer)
	f.to = time.Now()
	f.undo()
}

// openFaults returns the faults that the history has yet to end.
func (h *history) openFaults() []*fault {
	return slices.DeleteFunc(slices.Clone(h.faults), func(f *fault) bool { return f.undo == nil || !f.to.IsZero() })
}

func (h *history) hadFault(kind faultKind) bool {
	return slices.ContainsFunc(h.faults, func(f *fault) bool { return f.kind == kind })
}

// recovery is how long the mesh may take to count on a host again after a fault.
const recovery = 45 * time.Second

// troubled reports whether a host had a fault between two times, other than those in but.
func (h *history) troubled(host string, from, to time.Time, but ...faultKind) bool {
	return slices.ContainsFunc(h.faults, func(f *fault) bool {
		return (f.host == host || f.peer == host) && !slices.Contains(but, f.kind) && !f.from.After(to) && (f.to.IsZero() || f.to.Add(recovery).After(from))
	})
}

func (h *history) powerOff(host string) *fault {
	defer h.world.powerOff(host)
	return h.inject(&fault{kind: powerLoss, host: host, undo: func() { h.world.start(host) }})
}

func (h *history) isolate(host string) *fault {
	defer h.setLinks()
	return h.inject(&fault{kind: isolation, host: host, undo: h.setLinks})
}

func (h *history) cutLink(a, b string) *fault {
	defer h.setLinks()
	return h.inject(&fault{kind: linkCut, host: a, peer: b, undo: h.setLinks})
}

func (h *history) setLinks() {
	open := h.openFaults()
	h.world.cut(func(a, b string) bool {
		return a != b && slices.ContainsFunc(open, func(f *fault) bool {
			return (f.host == a || f.host == b) && (f.kind == isolation || f.kind == linkCut && f.peer != f.host && (f.peer == a || f.peer == b))
		})
	})
}

// fill leaves a disk so many free bytes. A host without any deletes kept data, as docs/data.md says.
func (h *history) fill(host string, free int64) *fault {
	h.checkKept()
	defer h.world.leaveRoom(host, free)
	return h.inject(&fault{kind: fullDisk, host: host, peer: bytesize.Decimal(free), undo: func() {
		h.world.leaveRoom(host, -1)
		h.excuseErased()
	}})
}

// useUpInodes is like fill, for inodes.
func (h *history) useUpInodes(host string, free int) *fault {
	h.checkKept()
	defer h.world.leaveInodes(host, free)
	return h.inject(&fault{kind: fullDisk, host: host, peer: fmt.Sprint(free, " inodes"), undo: func() {
		h.world.leaveInodes(host, -1)
		h.excuseErased()
	}})
}

// whileOff switches a host off, changes its disk, and starts it.
func (h *history) whileOff(kind faultKind, host string, change func()) {
	f := h.inject(&fault{kind: kind, host: host, undo: func() { h.world.start(host) }})
	h.world.powerOff(host)
	h.checkKept()
	change()
	h.excuseErased()
	h.end(f)
}

// putBack gives a host the data that it had at the last saveDisks.
func (h *history) putBack(host string) {
	h.whileOff(diskRollback, host, func() {
		h.say("    to %s", h.clock(h.earlier[host].at))
		h.earlier[host].writeTo(h.appsDir(host))
		h.permit(permit{kind: anyData, host: host}, nil)
	})
}

func (h *history) loseDirectory(host, copy string) {
	h.whileOff(diskLoss, host, func() { must(h.t, os.RemoveAll(filepath.Join(h.appsDir(host), copy))) })
}
