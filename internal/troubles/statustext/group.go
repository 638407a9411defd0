package statustext

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// Group describes where a group of apps runs or moves to, as in "group php, web: on h1".
func Group(g *topology.GroupStatus) string {
	line := (&state.ColocationGroup{Apps: g.Apps}).String() + ": "
	switch {
	case g.Host == "":
		line += "has no host yet"
	case g.To == "":
		line += "on " + g.Host
	case g.To == g.Host:
		line += "restarts on " + g.Host
	default:
		line += "moves from " + g.Host + " to " + g.To
	}

	if g.Total > 0 {
		line += "; " + Progress(g.Bytes, g.Total) + " copied"
	}
	if g.Why != "" {
		line += "; " + textfile.OneLine(g.Why)
	}
	return line
}
