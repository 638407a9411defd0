package statustext

import "github.com/ganglion-mesh/ganglion/agent/api"

// CountAlive counts the hosts that are alive and report no trouble in their Note field.
func CountAlive(hosts []api.Host) (n int) {
	for _, h := range hosts {
		if h.Status == "alive" && h.Note == "" {
			n++
		}
	}
	return n
}
