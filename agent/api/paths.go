package api

// BrokenPaths lists the hosts whose network paths to one host have the same fault.
type BrokenPaths struct {
	From  []string  `json:"from"`
	Fault PathFault `json:"fault"`
	// Avoided is set if these hosts send new connections over the path only when no other copy can take them.
	Avoided bool `json:"avoided,omitempty"`
}

// PathFault says what is wrong with a network path between two hosts.
type PathFault string

// The faults of a path, from the broadest.
const (
	PathCut          PathFault = "cut"           // the host gives no answer
	PathLargePackets PathFault = "large-packets" // only large packets are lost
	PathLink         PathFault = "link"          // the link of own networks gives no answer
	PathPort         PathFault = "port"          // one port of an agent or a copy gives no answer
	PathUnsteady     PathFault = "unsteady"      // the path answers again, but has failed more than once
)

// PathFaults returns the faults of paths, from the broadest.
func PathFaults() []PathFault {
	return []PathFault{PathCut, PathLargePackets, PathLink, PathPort, PathUnsteady}
}
