package gossip

import "time"

// Hosts that take turns at an action tell each other how far they have got with it. This progress is a small number, the
// phase; a host's new phase replaces its previous one. Older releases would not relay a new message type. So phases reuse
// the pending-action message, and are encoded in the lowest bits of the action's hash.

// phaseCount is the number of progress values (phases) that a host can announce for an action.
const phaseCount = 8

// HostPhase is the progress that another host last announced for an action.
type HostPhase struct {
	Host   string
	Phase  uint8
	Before bool // true if Host takes its turn at the action before the local host
}

// phaseHash returns the hash of an action's name, with the phase number in its lowest bits. The "#" prefix keeps it distinct
// from the hash that announces the action as pending.
func phaseHash(name string, phase uint8) uint64 {
	return hostHash("#"+name)&^(phaseCount-1) | uint64(phase%phaseCount)
}

// AnnouncePhase gossips how far this host has got with an action. The caller defines the phase numbers, from 0 to 7.
// Announcements expire, so repeat the call while the phase lasts.
func (p *Pool) AnnouncePhase(name string, phase uint8) {
	p.table.pending.queue.QueueBroadcast(&pendingBroadcast{p.table.self, []pendingAction{{phaseHash(name, phase), time.Now()}}})
}

// Phases returns how far other hosts have got with an action, ignoring announcements older than maxAge. It returns at most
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

// phasesByHost returns the progress that each host has announced for an action after the cutoff time. The phase bits of
// actionHash must be zero.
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

// dropEarlierPhases deletes a host's outdated progress announcements for an action when another one arrives. It returns
// false if the one that arrived is itself outdated. The caller holds mu.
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
