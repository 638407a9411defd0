package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

var errStopUnconfirmed = errors.New("no stop is confirmed")

// judgeStop judges whether the processes of an app have ended, or those of the copy with the given ID. It waits for the hosts
// that answer. If another host may still run a copy, the outcome is unknown.
func judgeStop(st AppStatus, id string) progressVerdict {
	var unconfirmed []CopyStatus
	for _, cp := range slices.Concat(st.Copies, st.Orphans) {
		if id != "" && cp.ID != id {
			continue
		}
		switch stopStateOf(cp) {
		case topology.StopConfirmed:
		case topology.StopUnconfirmed:
			unconfirmed = append(unconfirmed, cp)
		case topology.StopUnderWay:
			v := progressVerdict{waitReason: statustext.Copy(cp)}
			if cp.State != topology.CopyStopping {
				v.onTimeout = unconfirmedStopError(st, []CopyStatus{cp})
			}
			return v
		}
	}
	if len(unconfirmed) == 0 {
		return progressVerdict{done: true}
	}
	// A new leader has yet to hear from the hosts, so the silence must last.
	err := unconfirmedStopError(st, unconfirmed)
	return progressVerdict{done: true, stableFor: unplacedGrace, shortfall: err, onTimeout: err, waitReason: statustext.Copy(unconfirmed[0])}
}

// stopStateOf returns how far the stop of a copy has come. It goes by the copy's state if the agent does not say.
func stopStateOf(cp CopyStatus) topology.StopState {
	rests := cp.State == topology.CopyStopped || cp.State == topology.CopyPending || cp.State == topology.CopyFailed
	switch {
	case cp.Stop != "":
		return cp.Stop
	case cp.State == topology.CopyLost:
		return topology.StopUnconfirmed
	case cp.Pid == 0 && rests:
		return topology.StopConfirmed
	}
	return topology.StopUnderWay
}

func unconfirmedStopError(st AppStatus, copies []CopyStatus) error {
	var parts []string
	for _, cp := range copies {
		parts = append(parts, cp.ID+" may still run on "+cp.Host)
	}
	return &ChangeError{Outcome: OutcomeUnknown, App: st, err: fmt.Errorf(
		"%s: %w; a host stops its copies as soon as it reaches the leader (ganglion hosts)", strings.Join(parts, ", "), errStopUnconfirmed)}
}
