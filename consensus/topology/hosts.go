package topology

// Cordon is the cause for which a host has taken itself out of service. It is an observation, and
// never enters the log. The empty value means that the host is in service.
type Cordon string

// The causes of a cordon. They travel in gossip and are part of the API.
const (
	CordonDisk        Cordon = "disk"        // its disk hangs, is read-only or has errors, so it cannot save new assignments
	CordonUnreachable Cordon = "unreachable" // other hosts cannot connect to it
	CordonDiskFull    Cordon = "disk-full"
	CordonRule        Cordon = "rule"      // a reflex has the action cordon()
	CordonReturning   Cordon = "returning" // the cause is gone, and the host waits to be sure that it stays healthy
)

// Describe returns a short phrase that explains why a host is cordoned, such as "its disk is full".
func (c Cordon) Describe() string {
	switch c {
	case CordonDisk:
		return "its disk takes no writes"
	case CordonUnreachable:
		return "other hosts cannot reach it"
	case CordonDiskFull:
		return "its disk is full"
	case CordonRule:
		return "a reflex holds"
	case CordonReturning:
		return "it has just recovered"
	}
	return "its agent finds it unfit" // a cause that only a later release knows
}

// Drain is the drain state of a host.
type Drain string

// The drain states. A draining host becomes drained when nothing is placed on
// it.
const (
	DrainNone     Drain = "none"
	DrainDraining Drain = "draining"
	DrainDrained  Drain = "drained"
)
