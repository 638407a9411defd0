package decide

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	maxLabelBytes = 4 << 10 // maximum total size of one host's labels; beyond it they are recorded as unknown
	maxLabelHosts = 100     // maximum number of hosts in one RecordLabels command
)

// lastReportedLabels returns the labels that a host last reported to any leader, or nil if they are unknown.
func lastReportedLabels(h *state.Host, o state.HostObs) map[string]string {
	switch {
	case o.Labels != nil && o.Reported:
		return o.Labels
	case o.Reported:
		return map[string]string{}
	}
	return h.Labels
}

// ChangedLabels builds the command that saves changed host labels in the Raft state. It returns false if no label has
// changed, or if none of the given queries from users' programs asks for a label.
func ChangedLabels(st *state.State, obs state.Observations, queries []intent.Read) (c state.RecordLabels, ok bool) {
	if !slices.ContainsFunc(queries, func(r intent.Read) bool { return r.Topic == intent.TopicLabel }) {
		return c, false
	}
	for h := range st.EachHost() {
		labels, size := lastReportedLabels(h, obs.Hosts[h.Name]), 0
		for name, value := range labels { // order does not matter
			size += len(name) + len(value)
		}
		if size > maxLabelBytes {
			labels = nil
		}
		if same := maps.Equal(labels, h.Labels) && (labels == nil) == (h.Labels == nil); !same && len(c.Hosts) < maxLabelHosts {
			c.Hosts = append(c.Hosts, state.HostLabels{Host: h.Name, ID: h.ID, Labels: labels})
		}
	}
	return c, len(c.Hosts) > 0
}
