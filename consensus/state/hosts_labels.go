package state

import "github.com/ganglion-mesh/ganglion/consensus/topology"

// RecordLabels stores the labels that hosts have reported, so that a later leader knows those of a lost host.
type RecordLabels struct {
	Hosts []HostLabels `json:"hosts"`
}

// HostLabels holds the new labels to store for one host. They are ignored if ID does not match the enrolled host.
type HostLabels struct {
	Host   string            `json:"host"`
	ID     string            `json:"id"`
	Labels map[string]string `json:"labels,omitzero"`
}

func (ed *hostEditor) recordLabels(c RecordLabels) *topology.Rejected {
	for _, h := range c.Hosts {
		if e, ok := lookupValue(ed.state.hosts, h.Host); ok && e.ID == h.ID {
			e.Labels = h.Labels
			ed.state.hosts, ed.tx.changed = insert(ed.state.hosts, h.Host, &e), true
		}
	}
	return nil
}
