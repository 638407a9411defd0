package spec

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// MayEnd reports whether the app is no job, but a copy that exits with 0 is done.
func MayEnd(a intent.App) bool {
	return a.Restart.On == intent.RestartOnFailure || a.Restart.OnlyAtBoot() || a.RunsOnce()
}

// Quorum returns how many ready copies a clustered app (one with Port.Peers) needs in order to work, which is
// update.min_ready. It returns 0 for any other app.
func Quorum(a intent.App) int {
	if !a.HasPeers() || a.Copies() == 0 {
		return 0
	}
	return a.Update.MinReady
}

// NamedHosts returns the only hosts on which copies may run. Empty: any host.
func NamedHosts(p intent.Place) []string {
	if p.Host != "" {
		return []string{p.Host}
	}
	return p.Hosts
}

// HostRule returns Host or Hosts in short form for a message, or "" if neither is set.
func HostRule(p intent.Place) string {
	const maxShown = 4
	switch {
	case p.Host != "":
		return "place.host = " + p.Host
	case len(p.Hosts) > maxShown:
		return "place.hosts = " + strings.Join(p.Hosts[:maxShown], ", ") + " and " + strconv.Itoa(len(p.Hosts)-maxShown) + " more"
	case len(p.Hosts) > 0:
		return "place.hosts = " + strings.Join(p.Hosts, ", ")
	}
	return ""
}

// StopDelay returns the wait between taking a ready copy out of load balancing and sending it Stop.Signal. The default is 1s
// for an app with ports.
func StopDelay(a intent.App) intent.Duration {
	if a.Stop.Delay == 0 && len(a.Ports) > 0 {
		return intent.Second
	}
	return a.Stop.Delay
}

// defaultAfterTimeout is how long a copy waits for the apps in After at most.
const defaultAfterTimeout = intent.Minute

// AfterLimit returns how long a copy waits for the apps in After. The default leaves the copy
// at least half of Update.Deadline to become ready.
func AfterLimit(a intent.App) intent.Duration {
	return cmp.Or(a.AfterTimeout, min(defaultAfterTimeout, a.WithDefaults().Update.Deadline/2))
}

// MaxCPU returns the cores that a copy may use; 0: no limit.
func MaxCPU(r intent.Resources) float64 { return max(r.CPU, r.CPULimit) }

// MaxMemory returns the memory that a copy may use; 0: no limit.
func MaxMemory(r intent.Resources) intent.Bytes { return max(r.Memory, r.MemoryLimit) }

// WritesData reports whether a copy can write to a volume (its own or another app's) or to a mounted path of its host.
func WritesData(a intent.App) bool {
	for _, v := range a.Volumes {
		if !v.ReadOnly {
			return true
		}
	}
	for _, m := range a.Mounts {
		if !m.ReadOnly {
			return true
		}
	}
	return false
}

// HasHealthcheck reports whether the app looks like a Compose service with a healthcheck. Advice about such an app uses
// the names of Compose keys.
func HasHealthcheck(a intent.App) bool {
	return a.Service != "" && len(a.Checks) == 1+len(a.SelectedPorts()) && a.Checks[0].Type == intent.CheckExec && a.Checks[0].Live != nil && !*a.Checks[0].Live
}
