package addresses

import (
	"errors"
	"time"
)

// LongestStep is the longest time between two calls of Step.
const LongestStep = 5 * time.Second

// Step does the work that is due. It returns the time until the next call, unless Bell
// signals earlier.
func (k *Keeper) Step() time.Duration {
	k.work.Lock()
	defer k.work.Unlock()
	wake := k.check()
	for _, h := range k.state.all() {
		if !k.tend(h) {
			continue
		}
		_, now := k.cfg.Clock()
		if next := k.network.announce(h, now); next > 0 {
			wake = min(wake, next)
		}
		k.state.mu.Lock()
		if until := k.state.until[h.Address.Addr()]; h.on && until > now {
			wake = min(wake, until-now)
		}
		k.state.mu.Unlock()
	}
	return max(wake, time.Millisecond)
}

// tend ends a holding whose lease has ended, and takes off one whose lease may have. It
// reports whether the address is on the interface.
func (k *Keeper) tend(h *holding) bool {
	_, now := k.cfg.Clock()
	addr := h.Address.Addr()
	device, err := k.cfg.Device(addr)
	k.state.mu.Lock()
	l, good := k.state.good(addr)
	until, away, halted := k.state.until[addr], k.state.away, k.state.halted
	k.state.mu.Unlock()
	why := ""
	switch {
	case h.ending:
		why = "it could not be removed before"
	case halted:
		why = "this host shuts down"
	case away:
		why = "this host is being emptied"
	case err != nil:
		why = err.Error()
	case device != h.Device:
		why = "it is to be on " + device
	case !good || l.Token != h.Token:
		why = "its lease is over"
	case h.off > 0 && now-h.off > l.Hold:
		why = "its lease was not renewed in time"
	case h.on && h.off == 0 && now >= until:
		k.log.Warn("an address is taken off: its lease was not renewed in time", "address", h.Address, "device", h.Device)
		k.takeOff(h)
		return false
	default:
		return h.on
	}
	k.log.Warn("an address is given up", "address", h.Address, "device", h.Device, "why", why)
	k.drop(h)
	for _, o := range h.Owners {
		if !h.ending && !away && err == nil {
			k.wantAgain(o, h)
		}
		k.cfg.Lost(o)
	}
	return false
}

// wantAgain makes a lost address pending until its owner requests it again, because a new
// lease may already have arrived.
func (k *Keeper) wantAgain(o Owner, h *holding) {
	k.Want(o, h.Address)
	k.state.mu.Lock()
	defer k.state.mu.Unlock()
	k.state.pending[h.Address.Addr()][o].checked = true
}

// check tests whether this host can have the pending addresses, and drops expired
// requests. It returns the time until the next check.
func (k *Keeper) check() time.Duration {
	_, now := k.cfg.Clock()
	wake := LongestStep
	type asked struct {
		o Owner
		w pendingClaim
	}
	var open []asked
	k.state.mu.Lock()
	denied := k.state.denied
	for addr, of := range k.state.pending {
		for o, w := range of {
			if now-w.at >= pendingFor {
				delete(of, o)
				ring(k.news)
				continue
			}
			wake = min(wake, time.Second)
			if k.state.held[addr] == nil {
				open = append(open, asked{o, *w})
			}
		}
		if len(of) == 0 {
			delete(k.state.pending, addr)
		}
	}
	k.state.mu.Unlock()
	for _, x := range open {
		blocked := ""
		device, err := k.cfg.Device(x.w.address.Addr())
		if err == nil {
			err = denied
		}
		if err == nil {
			err = k.network.free(device, x.w.address, k.state.has)
		}
		if errors.Is(err, errList) {
			k.log.Warn("cannot check whether an address is free; retrying in a second", "address", x.w.address, "error", err)
			continue
		}
		if err != nil {
			blocked = err.Error()
		}
		k.state.mu.Lock()
		if w := k.state.pending[x.w.address.Addr()][x.o]; w != nil && (!w.checked || w.blocked != blocked) {
			w.checked, w.blocked = true, blocked
			ring(k.news)
		}
		k.state.mu.Unlock()
	}
	return wake
}
