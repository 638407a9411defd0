package gossip

import "time"

// Hosts that take turns at an action tell each other how far they have got with it. This progress is a small number, the
// phase; a host's new phase replaces its previous one. Older releases would not relay a new message type. So phases reuse
// the pending-action message, and are encoded in the lowest bits of the action's hash.

// phaseCount is the number of progress values (phases) that a host can announce for an action.
const phaseCount = 8

// HostActionProgress is the progress that another host last announced for an action.
type HostActionProgress struct {
	Host   string
	Phase  uint8
	Before bool // true if Host takes its turn at the action before the local host
}

// actionProgressHash returns the hash of an action's name, with the phase number in its lowest bits. The "#" prefix keeps it distinct
// from the hash that announces the action as pending.
func actionProgressHash(actionName string, phase uint8) uint64 {
	return hostHash("#"+actionName)&^(phaseCount-1) | uint64(phase%phaseCount)
}

// AnnounceActionProgress gossips how far this host has got with an action. The caller defines the phase numbers, from 0 to 7.
// Announcements expire, so repeat the call while the phase lasts.
func (p *Pool) AnnounceActionProgress(actionName string, phase uint8) {
	p.table.pending.queue.QueueBroadcast(&pendingBroadcast{p.table.self, []pendingAction{{actionProgressHash(actionName, phase), time.Now()}}})
}

// ActionProgressOfPeers returns how far other hosts have got with an action, ignoring announcements older than maxAge. It returns at most
// MaxPendingHosts hosts for each phase.
func (p *Pool) ActionProgressOfPeers(actionName string, maxAge time.Duration) (list []HostActionProgress) {
	byHost := p.table.pending.actionProgressByHost(actionProgressHash(actionName, 0), time.Now().Add(-maxAge))
	if len(byHost) == 0 {
		return nil
	}
	for _, m := range p.Members() {
		host := hostHash(m.Name)
		if phase, heard := byHost[host]; heard && m.Name != p.cfg.Name {
			list = append(list, HostActionProgress{m.Name, phase, host < p.table.self})
		}
	}
	return list
}

// actionProgressByHost returns the progress that each host has announced for an action after the cutoff time. The phase bits of
// actionHash must be zero.
func (pending *pendingActions) actionProgressByHost(actionHash uint64, cutoff time.Time) (byHost map[uint64]uint8) {
	pending.mu.Lock()
	defer pending.mu.Unlock()
	for phase := range uint8(phaseCount) {
		for host, at := range pending.announced[actionHash|uint64(phase)] {
			if !at.After(cutoff) {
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

// dropOlderAnnouncements deletes a host's outdated progress announcements for an action when another one arrives. It returns
// false if the one that arrived is itself outdated. The caller holds mu.
func (pending *pendingActions) dropOlderAnnouncements(host uint64, received pendingAction) (receivedIsNewest bool) {
	for difference := uint64(1); difference < phaseCount; difference++ {
		other := pending.announced[received.nameHash^difference]
		if at, known := other[host]; known && at.After(received.announcedAt) {
			return false
		}
		delete(other, host)
	}
	return true
}
