package reflexes

// falseAlarmGuard hides readings that may be caused by this host's own condition. A starved or stalled host sees timeouts and
// silent peers although nothing else has failed. Rules see such readings as unknown. After a stall, the host also takes no
// mesh-wide action for a while.
type falseAlarmGuard struct {
	variables variableStore
	queue     *evaluationQueue

	pressure           [len(pressureVars)]*variableState
	peerReaders        []*ruleInstance // instances that read variables about other hosts
	distrustPeersUntil Uptime
}

// Resource pressure (PSI) thresholds. Above any of them, timeouts of health checks are blamed on the host and ignored.
const (
	cpuPressureLimit    = 0.5
	memoryPressureLimit = 0.1
	ioPressureLimit     = 0.3
)

// startIgnoringPeerReadings begins or extends the period in which the host distrusts its view of other hosts.
func (g *falseAlarmGuard) startIgnoringPeerReadings(now Uptime) {
	if g.distrustPeersUntil <= now {
		for _, inst := range g.peerReaders {
			g.queue.queueEvaluation(inst)
		}
	}
	g.distrustPeersUntil = now + peerDistrustDuration
}

// isValueUnreliable reports whether the value of c may result from this host's own overload or pause.
func (g *falseAlarmGuard) isValueUnreliable(now Uptime, c *variableState) bool {
	switch c.id {
	case CheckFailures, CheckTimeouts:
		t := g.variables[variableKey{CheckTimeouts, c.target}]
		return t != nil && t.value.AsInt() > 0 && g.isHostUnderPressure(now)
	case AppReady:
		t := g.variables[variableKey{CheckTimeouts, c.target}]
		return !c.value.AsBool() && t != nil && t.value.AsInt() > 0 && g.variables.isRunning(c.target) && g.isHostUnderPressure(now)
	case PeerState, PeerRTT, PeersFailed, PeersSick, PeersAlive, LeaderSilent, LeaderKnown:
		return now < g.distrustPeersUntil
	}
	return false
}

// isHostUnderPressure reports whether the host is starved of CPU, memory or I/O. Unknown pressure
// counts as none.
func (g *falseAlarmGuard) isHostUnderPressure(now Uptime) bool {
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
