package api

// IngressReport is the state of the ingress on one host.
type IngressReport struct {
	Ready bool `json:"ready"` // the ingress accepts connections
	// Why describes the ingress's current problem, if any. A ready ingress can have one too, such as a failure to replace
	// its process.
	Why string `json:"why,omitempty"`
}

// Starts reports whether the ingress is still starting: it is not ready, and has had no error yet.
func (r IngressReport) Starts() bool { return r.Why == IngressStarts }

// IngressStarts is the IngressReport.Why of an ingress that is still starting, and has had no error yet.
const IngressStarts = "the ingress starts"
