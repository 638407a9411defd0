package virtual

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// faultKind is a kind of fault in a history of TestSelfHealingLosesNoMoreThanDoingNothingUnderRandomFaults.
type faultKind string

const (
	linkIsCut     faultKind = "link is cut"
	inboundClosed faultKind = "no inbound connections"
	largeLost     faultKind = "large packets are lost"
	powerLost     faultKind = "power is lost"
	diskIsFull    faultKind = "disk is full"
	diskReadOnly  faultKind = "disk is read-only"
	diskHangs     faultKind = "disk hangs"
	agentRestarts faultKind = "agent restarts"
	copiesHang    faultKind = "copies hang"
	copiesFail    faultKind = "copies answer 500"

	// The remaining faults are no host's.
	formFails   faultKind = "a request fails everywhere"
	loadPeaks   faultKind = "load peaks"
	appSpools   faultKind = "an app fills its disk"
	clientWaits faultKind = "a client holds a request open"
)

var (
	networkFaults = []faultKind{linkIsCut, inboundClosed, largeLost, powerLost}
	diskFaults    = []faultKind{diskIsFull, diskReadOnly, diskHangs}
	otherFaults   = []faultKind{agentRestarts, copiesHang, copiesFail, formFails, loadPeaks, appSpools, clientWaits}
)

// fault lasts from one time of a history to another. A cut lies between its host and the next one.
type fault struct {
	kind     faultKind
	host     int // counted from the host on which the cache begins
	from, to time.Duration
}

func (f fault) String() string {
	return fmt.Sprintf("%s at host +%d from %v to %v", f.kind, f.host, f.from, f.to)
}

// healingHistory is the input of two runs: one with healing, and one without.
type healingHistory struct {
	faults []fault

	// These describe the app api, whose copies have a bounded capacity.
	perSecond     int  // its load
	hasCheck      bool // it has an HTTP check
	usesDisk      bool // it answers 500 while its disk takes no writes
	byService     bool // its clients use the service address, and not the ingress
	clientsRepeat bool // a client tries each request twice
}

func drawHealingHistory(seed uint64) healingHistory {
	random := rand.New(rand.NewPCG(seed, 80))
	chance := func(percent int) bool { return random.IntN(100) < percent }
	seconds := func(least, most int) time.Duration {
		return time.Duration(least+random.IntN(most-least+1)) * time.Second
	}

	h := healingHistory{perSecond: 4 * (1 + random.IntN(3)), hasCheck: chance(60), usesDisk: chance(40), clientsRepeat: chance(30)}
	h.byService = h.hasCheck && chance(50) // without a check, nobody sees how a copy behind a service address fares
	kinds := slices.Concat(networkFaults, diskFaults, otherFaults)
	for range 1 + random.IntN(3) {
		f := fault{kind: kinds[random.IntN(len(kinds))], host: random.IntN(3), from: seconds(5, 45)}
		length := seconds(2, 15)
		switch {
		case f.kind == loadPeaks:
		case chance(3):
			length = seconds(330, 400)
		case chance(30), f.kind == appSpools:
			length = seconds(30, 80)
		}
		if f.kind == powerLost && length > 2*time.Second && length < 8*time.Second {
			length += 5 * time.Second // otherwise chance decides whether a run replaces the host's copies
		}

		// The fault may return, at the same host or at another.
		for again := true; again; again = length < time.Minute && chance(30) {
			f.to = f.from + length
			h.add(f)
			f.from, f.host = f.to+seconds(3, 20), (f.host+random.IntN(2))%3
		}
	}
	return h
}

// add leaves out a fault that would cut a host off together with another. It also keeps a spooling app from meeting a lost
// host. Both runs would replace that host's copies, at times that differ by chance.
func (h *healingHistory) add(f fault) {
	conflicts := slices.ContainsFunc(h.faults, func(o fault) bool {
		overlaps := f.from < o.to+10*time.Second && o.from < f.to+10*time.Second
		both := []faultKind{f.kind, o.kind}
		return overlaps && slices.Contains(networkFaults, f.kind) && slices.Contains(networkFaults, o.kind) ||
			slices.Contains(both, appSpools) && slices.Contains(both, powerLost)
	})
	if !conflicts {
		h.faults = append(h.faults, f)
	}
}

// length includes the time after the last fault in which a lasting harm shows.
func (h healingHistory) length() (d time.Duration) {
	for _, f := range h.faults {
		d = max(d, f.to)
	}
	return d + 50*time.Second
}
