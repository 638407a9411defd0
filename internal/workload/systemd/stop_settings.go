//go:build linux

package systemd

import (
	"cmp"
	"fmt"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// stopProps returns the properties by which PID 1 stops a copy, for the agent or when the host shuts down.
func stopProps(s workload.Settings) []property {
	props := []property{
		prop("KillSignal", int32(cmp.Or(s.Stop.Signal, unitStopSignal))),
		prop("TimeoutStopUSec", usec(cmp.Or(s.Stop.Grace, unitStopTime))),
	}
	if s.Stop.MainOnly {
		props = append(props, prop("KillMode", "mixed")) // the last value wins
	}

	// If the agent sent the first signal, PID 1 would restart a program that ends by it.
	if s.Stop.FirstSignal != 0 {
		script := fmt.Sprintf(`[ -z "$MAINPID" ] || kill -%d "$MAINPID"`, int(s.Stop.FirstSignal))
		kill := execStartFor("/bin/sh", []string{"/bin/sh", "-c", script}, workload.Spec{})
		kill.MayFail = true
		props = append(props, prop("ExecStop", []execStart{kill}))
	}

	// The agent has waited for these units. The order also makes a shutdown stop the copy before it unmounts their paths.
	if units := pid1.UnitsOf(s.WaitFor.Entries()); len(units) > 0 {
		props = append(props, prop("After", units))
	}
	return props
}
