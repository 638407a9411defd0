package gossip

import "time"

// A phase is a small number that a host announces for a named action. It replaces the phase that the host announced earlier
// for that name. A phase is sent in a pending-action message, in the lowest bits of the name's hash, so that hosts of all
// releases relay it.

// phaseCount is the number of phases that a name can have.
const phaseCount = 8

// HostPhase is the last phase that another host has announced for a name.
type HostPhase struct {
	Host   string
	Phase  uint8
	Before bool // the host's turn comes before this host's, in the order that Pool.Queue uses
}

// phaseHash returns the hash of name with phase in its lowest bits. The "#" prefix avoids a collision with a pending action
// of the same name.
func phaseHash(name string, phase uint8) uint64 {
	return hostHash("#"+name)&^(phaseCount-1) | uint64(phase%phaseCount)
}

// AnnouncePhase announces this host's phase for a name. Repeat the call for as long as the phase lasts.
func (p *Pool) AnnouncePhase(name string, phase uint8) {
	p.table.pending.queue.QueueBroadcast(&pendingBroadcast{p.table.self, []pendingAction{{phaseHash(name, phase), time.Now()}}})
}

// Phases returns the phases that other hosts have announced for a name within the given time. It returns at most
// MaxPendingHosts hosts for each phase.
func (p *Pool) Phases(name string, within time.Duration) (list []HostPhase) {
	byHost := p.table.pending.phasesByHost(phaseHash(name, 0), time.Now().Add(-within))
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

// phasesByHost returns the phase of each host that has announced one after since. first is the name's hash in phase 0.
func (pending *pendingActions) phasesByHost(first uint64, since time.Time) (byHost map[uint64]uint8) {
	pending.mu.Lock()
	defer pending.mu.Unlock()
	for phase := range uint8(phaseCount) {
		for host, at := range pending.announced[first|uint64(phase)] {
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

// dropEarlierPhases drops the host's earlier phases for the same name, and reports whether x is its latest phase. An
// action without phases is always the latest. The caller holds mu.
func (pending *pendingActions) dropEarlierPhases(host uint64, x pendingAction) (latest bool) {
	for difference := uint64(1); difference < phaseCount; difference++ {
		other := pending.announced[x.name^difference]
		if at, known := other[host]; known && at.After(x.at) {
			return false
		}
		delete(other, host)
	}
	return true
}
