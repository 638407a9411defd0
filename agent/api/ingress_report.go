package api

import "net/netip"

// IngressReport is the state of the ingress on one host.
type IngressReport struct {
	Ready bool `json:"ready"` // it accepts connections
	// Why is the reason why it is not ready. With Ready, it is why its process cannot be replaced.
	Why string `json:"why,omitempty"`
	// Public is an address of the host that the internet may reach, if it has one.
	Public netip.Addr `json:"public,omitzero"`
}

// Starts reports whether the ingress has met no fault yet, and is not ready.
func (r IngressReport) Starts() bool { return r.Why == IngressStarts }

// IngressStarts is the IngressReport.Why of an ingress that has met no fault yet.
const IngressStarts = "the ingress starts"
