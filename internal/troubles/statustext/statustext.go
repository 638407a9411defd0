// Package statustext describes the status of apps and copies in one line each, for the errors
// of package client and the output of commands.
package statustext

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// NotSteady describes an app that is not steady: its ready count, and the state of its
// rollout or of its first unready copy.
func NotSteady(st topology.AppStatus) string {
	parts := []string{fmt.Sprintf("%s is %s, %d of %d ready", st.App, st.State, st.Ready, st.Want)}
	if st.State == topology.AppRolling && st.Why != "" {
		return parts[0] + ": " + textfile.OneLine(st.Why) + unreadyNewCopySuffix(st)
	}
	if IsOnlyWatched(st) {
		return parts[0] + ": all copies are ready, and are being watched"
	}
	for _, cp := range st.Copies {
		if !cp.Ready && !cp.Done || cp.Version != st.Version {
			parts = append(parts, Copy(cp))
			break
		}
	}
	if len(parts) == 1 && st.Why != "" {
		parts = append(parts, textfile.OneLine(st.Why))
	}
	return strings.Join(parts, ": ")
}

// IsOnlyWatched reports whether a change waits for nothing but that the copies stay ready for update.healthy_for.
func IsOnlyWatched(st topology.AppStatus) bool {
	settling := false
	for _, cp := range st.Copies {
		if !cp.Ready && !cp.Done || cp.Version != st.Version {
			return false
		}
		settling = settling || cp.Settling
	}
	return settling && st.Why == "" && (st.State == topology.AppPending || st.State == topology.AppRolling)
}

// unreadyNewCopySuffix returns a suffix with the reason why a running copy of the declared version is
// not ready, or "".
func unreadyNewCopySuffix(st topology.AppStatus) string {
	for _, cp := range st.Copies {
		if cp.Version == st.Version && cp.State == topology.CopyRunning && !cp.Ready && cp.Why != "" {
			return "; " + Copy(cp)
		}
	}
	return ""
}

// Copy describes the state of a copy, with its host and its reason.
func Copy(cp topology.CopyStatus) string {
	if cp.Why != "" && (cp.State == topology.CopyFailed || cp.State == topology.CopyBackoff) {
		return textfile.OneLine(state.FormatCopyProblem(cp.ID, cp.Host, cp.Why))
	}
	line := cp.ID
	if cp.Host != "" {
		line += " on " + cp.Host
	}
	line += " is " + string(cp.State)
	if cp.Why != "" {
		line += ": " + textfile.OneLine(cp.Why)
	}
	return line
}

// Roles returns a suffix for the state of a copy, such as " (primary)", or "".
func Roles(cp topology.CopyStatus) string {
	roles := cp.Selected
	if cp.Role != "" {
		roles = append([]string{string(cp.Role)}, roles...)
	}
	if len(roles) == 0 {
		return ""
	}
	return " (" + textfile.OneLine(strings.Join(roles, ", ")) + ")"
}

// DescribeCopiesByRole lists which copies currently hold each role of an app, as in "primary: db/1, replica: 2 copies". A role is a port
// whose traffic is routed by a health check (Check.Selects). The result is "" if the app has no such port.
func DescribeCopiesByRole(st topology.AppStatus) string {
	if st.Service == nil {
		return ""
	}
	var list []string
	for _, port := range st.Service.Selected {
		copies := slices.DeleteFunc(slices.Clone(st.Copies), func(cp topology.CopyStatus) bool { return !slices.Contains(cp.Selected, port) })
		switch len(copies) {
		case 0:
			list = append(list, port+": none")
		case 1:
			list = append(list, port+": "+copies[0].ID)
		default:
			list = append(list, fmt.Sprintf("%s: %d copies", port, len(copies)))
		}
	}
	return strings.Join(list, ", ")
}

// WhyRolloutHalted returns why a rollout was halted.
func WhyRolloutHalted(st topology.AppStatus) string {
	if st.Why != "" {
		return textfile.OneLine(st.Why)
	}
	return NotSteady(st)
}

// SuccessPhraseForKind returns the phrase for an app of this kind that has reached its declared state, such as "is done" for a job.
func SuccessPhraseForKind(appKind string) string {
	switch appKind {
	case intent.KindOnce:
		return "is done"
	case intent.KindSchedule:
		return "is scheduled"
	}
	return "runs and is ready"
}

// DescribeDataMove describes the progress of a data transfer.
func DescribeDataMove(d topology.CopyData) string {
	m := d.Moving
	line := fmt.Sprintf("%s: %s of %s copied to %s", d.Copy, bytesize.Decimal(m.Bytes), bytesize.Decimal(max(m.Total, m.Bytes)), m.To)
	if m.Bytes+m.Total == 0 {
		line = fmt.Sprintf("%s: moves with its data to %s", d.Copy, m.To)
	}

	if m.From != "" {
		line = fmt.Sprintf("%s: starts on %s from %s", d.Copy, m.To, textfile.OneLine(m.From))
		if m.Total > 0 {
			line += "; " + Progress(m.Bytes, m.Total) + " copied"
		}
	}

	if m.Stopped {
		line += "; it has stopped on " + d.Host + ", and what it wrote last is copied"
	}
	if m.Why != "" {
		line += "; " + textfile.OneLine(m.Why)
	}
	return line
}
