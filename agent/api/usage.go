package api

// HostUsage is the answer of GET /v1/local/usage, and one line of GET /v1/usage. The host
// measures it when it is asked.
type HostUsage struct {
	Host   string      `json:"host"`
	Copies []CopyUsage `json:"copies"` // resource use of each running copy
	// Traffic has the request counts of the host's ingress, with an entry for each routed app. It is empty if the host has
	// no ingress, or the ingress does not respond.
	Traffic []Traffic `json:"traffic,omitempty"`
}

// CopyUsage is the consumption of all processes of one copy.
type CopyUsage struct {
	ID string `json:"id"`
	// CPUSeconds is a counter: the difference of two readings is the CPU time used between
	// them. It may begin again at 0 when the copy restarts.
	CPUSeconds float64 `json:"cpu_seconds"`
	Memory     int64   `json:"memory"` // memory in use, in bytes
}
