package api

import "time"

// Bounds of GET /v1/debug/{host}.
const (
	MaxDebugCPU    = 30 * time.Second // longest CPU profile that the parameter cpu may request
	MaxDebugEvents = 1000             // upper limit of the "events" query parameter
)

// DebugHost is an element of GET /v1/debug. That route lists the hosts most useful for a bug report first: the answering
// host, those with a Raft server, the other live hosts, and the rest.
type DebugHost struct {
	Name    string `json:"name"`
	Status  string `json:"status"` // the host's status according to gossip
	Version string `json:"version,omitempty"`
}

// DebugFiles is the answer of GET /v1/debug/{host}: one host's part of a bug report. The names and
// the contents of the files may change with any release.
type DebugFiles struct {
	Files   map[string][]byte `json:"files"`
	Missing map[string]string `json:"missing,omitempty"` // by file name, why the file is missing
}
