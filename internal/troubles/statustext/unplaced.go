package statustext

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// Unplaced returns the copies of an app for which the leader has found no host.
func Unplaced(st topology.AppStatus) (list []topology.CopyStatus) {
	for _, cp := range st.Copies {
		if cp.NoPlace != "" {
			list = append(list, cp)
		}
	}
	return list
}

// NonePlaced reports whether the app has unplaced copies and no placed ones. Stopped copies are ignored.
func NonePlaced(st topology.AppStatus) bool {
	return len(Unplaced(st)) > 0 && !slices.ContainsFunc(st.Copies, func(cp topology.CopyStatus) bool {
		return cp.NoPlace == "" && cp.State != topology.CopyStopped
	})
}

// Placement describes how many copies of an app are ready at the declared version, and why the unplaced copies wait.
func Placement(st topology.AppStatus, hosts []api.Host) string {
	unplaced := Unplaced(st)
	ready := 0
	for _, cp := range st.Copies {
		if cp.NoPlace == "" && cp.Ready && cp.Role == "" && cp.Version == st.Version {
			ready++
		}
	}

	line := fmt.Sprintf("%s: %d of %d updated and ready", st.App, ready, max(st.Want, ready+len(unplaced)))
	const most = 3
	for i, cp := range unplaced {
		if i == most {
			return line + fmt.Sprintf("; and %d more (ganglion status %s)", len(unplaced)-most, st.App)
		}
		line += "; " + WhyCopyIsUnplaced(cp, hosts)
	}
	return line
}

// WhyCopyIsUnplaced describes why an unplaced copy waits.
func WhyCopyIsUnplaced(cp topology.CopyStatus, hosts []api.Host) string {
	if cp.DataWait != "" {
		return cp.ID + " " + textfile.OneLine(cp.DataWait)
	}
	if cp.WaitsFor == "" {
		return cp.ID + " has no place: " + textfile.OneLine(cp.NoPlace)
	}
	for _, h := range hosts {
		if h.Name == cp.WaitsFor {
			return cp.ID + " waits for " + cp.WaitsFor + " (" + hostUnavailableReason(h) + ")"
		}
	}
	return cp.ID + " waits for " + cp.WaitsFor
}

// hostUnavailableReason says why a host runs no copies: it is joining, off, drained or silent.
func hostUnavailableReason(h api.Host) string {
	switch {
	case h.Status == "joining":
		return h.Status
	case h.Status != "alive" && h.Status != "suspect":
		if h.Vitals.AgeMS <= 0 {
			return "off"
		}
		return "off for " + coarseDurationText(time.Duration(h.Vitals.AgeMS)*time.Millisecond)
	case h.Drain == topology.DrainDrained || h.Drain == topology.DrainDraining:
		return string(h.Drain)
	}
	return "does not report"
}

// coarseDurationText formats a duration in its largest unit.
func coarseDurationText(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", int(d.Hours()))
	}
	return fmt.Sprintf("%dd", int(d.Hours())/24)
}
