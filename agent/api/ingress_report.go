package api

import "net/netip"

// IngressReport is the state of the ingress on one host.
type IngressReport struct {
	Ready bool `json:"ready"` // it accepts connections
	// Why is the reason why the ingress is not ready. If it is ready, Why is the reason why its process cannot be replaced.
	Why string `json:"why,omitempty"`
	// Public is an address of the host that the internet may reach, if it has one.
	Public netip.Addr `json:"public,omitzero"`
}

// Starts reports whether the ingress is still starting: it is not ready, and has had no error yet.
func (r IngressReport) Starts() bool { return r.Why == IngressStarts }

// IngressStarts is the IngressReport.Why of an ingress that is still starting, and has had no error yet.
const IngressStarts = "the ingress starts"
