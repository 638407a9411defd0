package spec

import "github.com/ganglion-mesh/ganglion/intent"

// StopDelay returns the wait between taking a ready copy out of load balancing and sending it Stop.Signal. The default is 1s
// for an app with ports.
func StopDelay(a intent.App) intent.Duration {
	if a.Stop.Delay == 0 && len(a.Ports) > 0 {
		return intent.Second
	}
	return a.Stop.Delay
}
