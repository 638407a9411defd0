package api

// HostUsage is the answer of GET /v1/local/usage, and one line of GET /v1/usage. The host
// measures it when it is asked.
type HostUsage struct {
	Host   string      `json:"host"`
	Copies []CopyUsage `json:"copies"` // resource use of each running copy
	// Traffic is empty unless the ingress of the host answers. It then has an entry for each app with a route.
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
