package proxy

import (
	"cmp"
	"slices"
	"time"
)

// choice is the copy for the next attempt of a request.
type choice struct {
	*backend      // nil if no copy is left
	pinned   bool // the client's sticky cookie names the copy
	trial    bool // the copy is ejected or on standby, and may well fail
}

// chooseCopy returns the copy that the request's sticky cookie names, or else the pool's next copy.
func (e *exchange) chooseCopy(p *pool) choice {
	if b := e.stickyCopy(p); b != nil {
		return choice{backend: b, pinned: true}
	}
	return e.nextCopy(p)
}

// nextCopy returns the substitute of a sticky client, or else the next untried copy in round-robin order. It passes over
// copies that are ejected, have just failed a dial, or share a host with a copy that the request has tried. It returns one of
// those only if no other is left.
func (e *exchange) nextCopy(p *pool) choice {
	if p == nil {
		return choice{}
	}
	now, rotation := time.Now(), p.backends
	if b := e.substituteCopy(p, now); b != nil {
		return choice{backend: b}
	}
	sparesHelp := false
	if len(p.withSpares) > len(p.backends) {
		rotation, sparesHelp = p.withSpares, slices.ContainsFunc(p.backends, func(b backend) bool { return b.health.needsHelp() })
	}

	var neighbour, outlier, avoided *backend
	turn, n := p.turn.Add(1), uint32(len(rotation))
	for i := range n {
		b := &rotation[(turn%n+i)%n]
		onlyReads := b.standby && !sparesHelp
		if e.hasTried(b) || onlyReads && !e.mayReadFrom(b) {
			continue
		}
		if e.hasTriedHostOf(b) {
			neighbour = cmp.Or(neighbour, b)
			continue
		}

		s, ejected := p.verdictOn(b, now)
		ejected = ejected && s.concerns(e.from.client)
		switch {
		case ejected && (len(e.tried) > 0 || !b.health.beginTrial(s, p.timeBetweenTrials(b, s, e.repeatable), now)):
			b.counter.countDivertedRequest(b, s)
			outlier = cmp.Or(outlier, b)
		case !b.allowRequest():
			avoided = cmp.Or(avoided, b)
		default:
			p.turn.Add(i) // advance past skipped copies, or the copy after them would get their share too
			if !ejected && !onlyReads && b.health.isBusy() {
				b = e.shortestQueue(rotation, b, now)
			}
			return choice{backend: b, trial: ejected || onlyReads}
		}
	}

	// An ejected copy at least accepts connections, so it comes before one whose dial has failed.
	return choice{backend: cmp.Or(neighbour, e.untriedSpare(p), outlier, avoided)}
}

// mayReadFrom reports whether the request may go to a spare whose help no other copy needs yet. A spare that waits for that need
// stays idle for the first seconds of a peak, and clients that retry can turn the resulting queues into a lasting overload.
// The request must write nothing, so that another copy can answer it. It must also begin no session on a copy that may have to move.
func (e *exchange) mayReadFrom(spare *backend) bool {
	return spare.reads && e.repeatable && len(e.tried) == 0 && !e.sticky && e.request.Header.Get("Upgrade") == "" &&
		spare.health.failures().count == 0
}

// shortestQueue returns the copy to take in place of a busy one: the one of its version at which the fewest requests wait. A
// diversion leaves the queues uneven, and taking turns would keep them so. A suspect has a short queue only because it fails.
func (e *exchange) shortestQueue(rotation []backend, busy *backend, now time.Time) *backend {
	best := busy
	for i := range rotation {
		b := &rotation[i]
		if b.counter != busy.counter || b.waiting.Load() >= best.waiting.Load() || b.avoidUntil.Load() != nil || e.hasTried(b) || e.hasTriedHostOf(b) {
			continue
		}
		if _, suspected := b.health.suspicion(now); !suspected {
			best = b
		}
	}
	return best
}

func (e *exchange) untriedSpare(p *pool) *backend {
	for i := len(p.backends); i < len(p.withSpares); i++ {
		if !e.hasTried(&p.withSpares[i]) {
			return &p.withSpares[i]
		}
	}
	return nil
}

func (e *exchange) hasTried(b *backend) bool {
	return slices.ContainsFunc(e.tried, func(o *backend) bool { return o.endpoint == b.endpoint })
}

func (e *exchange) hasTriedHostOf(b *backend) bool {
	return b.host != "" && slices.ContainsFunc(e.tried, func(o *backend) bool { return o.host == b.host })
}

// allowRepeatAt lets the request choose a copy again that it has tried.
func (e *exchange) allowRepeatAt(b *backend) {
	e.tried = slices.DeleteFunc(e.tried, func(o *backend) bool { return o.endpoint == b.endpoint })
}

// hasUntriedSoundCopy reports whether a copy in service could take the request, and shows no sign of a fault.
func (e *exchange) hasUntriedSoundCopy(p *pool) bool {
	return slices.ContainsFunc(p.backends, func(b backend) bool {
		_, suspected := b.health.suspicion(time.Now())
		return !suspected && b.avoidUntil.Load() == nil && !e.hasTried(&b)
	})
}

// hasUntriedCopy reports whether another copy could take the request.
func (e *exchange) hasUntriedCopy(p *pool) bool {
	return slices.ContainsFunc(p.withSpares, func(b backend) bool { return !e.hasTried(&b) })
}
