package reflexes

// guard implements self-doubt. A starved or paused host sees timeouts and silence that
// are its own fault, so the guard makes such facts Unknown. After a pause the host also
// takes no mesh-wide action.
type guard struct {
	cells  cellTable
	agenda *agenda

	pressure    [len(pressureVars)]*cell
	peerReaders []*instance // instances that read variables about peers
	doubtUntil  Boot
}

// Pressure thresholds above which the timeout of a check is ignored.
const (
	cpuMark    = 0.5
	memoryMark = 0.1
	ioMark     = 0.3
)

// doubt begins or extends the host's self-doubt.
func (g *guard) doubt(now Boot) {
	if g.doubtUntil <= now {
		for _, in := range g.peerReaders {
			g.agenda.mark(in)
		}
	}
	g.doubtUntil = now + doubtFor
}

// mistrusts reports whether the value of c may be the host's own fault.
func (g *guard) mistrusts(now Boot, c *cell) bool {
	switch c.id {
	case CheckFailures, CheckTimeouts:
		t := g.cells[cellKey{CheckTimeouts, c.target}]
		return t != nil && t.value.AsInt() > 0 && g.underPressure(now)
	case AppReady:
		t := g.cells[cellKey{CheckTimeouts, c.target}]
		return !c.value.AsBool() && t != nil && t.value.AsInt() > 0 && g.cells.running(c.target) && g.underPressure(now)
	case PeerState, PeerRTT, PeersFailed, PeersSick, PeersAlive, LeaderSilent, LeaderKnown:
		return now < g.doubtUntil
	}
	return false
}

// underPressure reports whether the host is starved of CPU, memory or I/O. Unknown pressure
// counts as none.
func (g *guard) underPressure(now Boot) bool {
	for i, c := range g.pressure {
		if !c.expired(now) && c.value.AsFloat() > pressureMarks[i] {
			return true
		}
	}
	return false
}

var (
	pressureVars  = [...]VarID{HostPSICPUSome10s, HostPSIMemoryFull10s, HostPSIIOFull10s}
	pressureMarks = [...]float64{cpuMark, memoryMark, ioMark}
)

// guarded reports whether pressure can make a variable Unknown.
func guarded(id VarID) bool {
	return id == CheckFailures || id == CheckTimeouts || id == AppReady
}

// aboutPeers reports whether a variable describes other hosts, so that self-doubt makes it Unknown.
func aboutPeers(id VarID) bool {
	switch id {
	case PeerState, PeerRTT, PeersFailed, PeersSick, PeersAlive, LeaderSilent, LeaderKnown:
		return true
	}
	return false
}
