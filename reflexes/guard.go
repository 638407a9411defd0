package reflexes

// selfDoubtGuard hides readings that may be caused by this host's own condition. A starved or stalled host sees timeouts and
// silent peers although nothing else has failed. Rules see such readings as unknown. After a stall, the host also takes no
// mesh-wide action for a while.
type selfDoubtGuard struct {
	cells  cellTable
	agenda *evaluationAgenda

	pressure    [len(pressureVars)]*varCell
	peerReaders []*ruleInstance // instances that read variables about other hosts
	doubtUntil  Boot
}

// Resource pressure (PSI) thresholds. Above any of them, timeouts of health checks are blamed on the host and ignored.
const (
	cpuPressureLimit    = 0.5
	memoryPressureLimit = 0.1
	ioPressureLimit     = 0.3
)

// beginDistrustOfPeerFacts begins or extends the period in which the host distrusts its view of other hosts.
func (g *selfDoubtGuard) beginDistrustOfPeerFacts(now Boot) {
	if g.doubtUntil <= now {
		for _, inst := range g.peerReaders {
			g.agenda.queueEvaluation(inst)
		}
	}
	g.doubtUntil = now + selfDoubtDuration
}

// mistrusts reports whether the value of c may result from this host's own overload or pause.
func (g *selfDoubtGuard) mistrusts(now Boot, c *varCell) bool {
	switch c.id {
	case CheckFailures, CheckTimeouts:
		t := g.cells[cellKey{CheckTimeouts, c.target}]
		return t != nil && t.value.AsInt() > 0 && g.underPressure(now)
	case AppReady:
		t := g.cells[cellKey{CheckTimeouts, c.target}]
		return !c.value.AsBool() && t != nil && t.value.AsInt() > 0 && g.cells.isRunning(c.target) && g.underPressure(now)
	case PeerState, PeerRTT, PeersFailed, PeersSick, PeersAlive, LeaderSilent, LeaderKnown:
		return now < g.doubtUntil
	}
	return false
}

// underPressure reports whether the host is starved of CPU, memory or I/O. Unknown pressure
// counts as none.
func (g *selfDoubtGuard) underPressure(now Boot) bool {
	for i, c := range g.pressure {
		if !c.isExpired(now) && c.value.AsFloat() > pressureLimits[i] {
			return true
		}
	}
	return false
}

var (
	pressureVars   = [...]VarID{HostPSICPUSome10s, HostPSIMemoryFull10s, HostPSIIOFull10s}
	pressureLimits = [...]float64{cpuPressureLimit, memoryPressureLimit, ioPressureLimit}
)

// isUnreliableUnderHostLoad reports whether a variable depends on health checks, which can time out merely because this host
// is overloaded.
func isUnreliableUnderHostLoad(id VarID) bool {
	return id == CheckFailures || id == CheckTimeouts || id == AppReady
}

// isAboutOtherHosts reports whether a variable describes other hosts. Such variables are ignored for a while after this host
// has stalled.
func isAboutOtherHosts(id VarID) bool {
	switch id {
	case PeerState, PeerRTT, PeersFailed, PeersSick, PeersAlive, LeaderSilent, LeaderKnown:
		return true
	}
	return false
}
