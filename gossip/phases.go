package gossip

import "time"

// A phase is a small number that a host announces for a name, and that replaces its earlier one. It
// travels as a pending action whose hash has the phase in its lowest bits, so that hosts of all
// releases pass it on.

// phaseCount is the number of phases that a name can have.
const phaseCount = 8

// HostPhase is the last phase that another host has announced for a name.
type HostPhase struct {
	Host   string
	Phase  uint8
	Before bool // the host comes before this one, in the order of Queue
}

// phaseHash returns the hash of a name in a phase. The prefix keeps it apart from the plain name.
func phaseHash(name string, phase uint8) uint64 {
	return hostHash("#"+name)&^(phaseCount-1) | uint64(phase%phaseCount)
}

// AnnouncePhase announces the phase of this host for a name. Repeat it while it holds.
func (p *Pool) AnnouncePhase(name string, phase uint8) {
	p.table.pending.queue.QueueBroadcast(&pendingCast{p.table.self, []pendingAction{{phaseHash(name, phase), time.Now()}}})
}

// Phases returns the phases that other hosts have announced for a name within the given time. For
// each phase it knows the first MaxPendingHosts hosts.
func (p *Pool) Phases(name string, within time.Duration) (list []HostPhase) {
	byHost := p.table.pending.phases(phaseHash(name, 0), time.Now().Add(-within))
	if len(byHost) == 0 {
		return nil
	}
	for _, m := range p.Members() {
		host := hostHash(m.Name)
		if phase, heard := byHost[host]; heard && m.Name != p.cfg.Name {
			list = append(list, HostPhase{m.Name, phase, host < p.table.self})
		}
	}
	return list
}

// phases returns the phase of each host that has announced one since then. first is the hash of phase 0.
func (w *pendingActions) phases(first uint64, since time.Time) (byHost map[uint64]uint8) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for phase := range uint8(phaseCount) {
		for host, at := range w.heard[first|uint64(phase)] {
			if !at.After(since) {
				continue
			}
			if byHost == nil {
				byHost = map[uint64]uint8{}
			}
			byHost[host] = phase
		}
	}
	return byHost
}

// supersede drops the earlier phase of a host, and reports whether x is its latest. A plain name has
// no other phases. The caller holds mu.
func (w *pendingActions) supersede(host uint64, x pendingAction) (latest bool) {
	for difference := uint64(1); difference < phaseCount; difference++ {
		other := w.heard[x.name^difference]
		if at, known := other[host]; known && at.After(x.at) {
			return false
		}
		delete(other, host)
	}
	return true
}
