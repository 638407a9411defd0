package api

// ReflexesOfHosts is the answer of GET /v1/reflexes/hosts: the state of reflexes on each host that gossip sees alive.
type ReflexesOfHosts struct {
	Hosts   []HostReflexes `json:"hosts"`             // sorted by name
	Missing []string       `json:"missing,omitempty"` // the hosts that gave no answer in time
}

// HostReflexes is the state of reflexes on one host.
type HostReflexes struct {
	Host     string        `json:"host"`
	Reflexes []LocalReflex `json:"reflexes"`
}
