//go:build linux

package systemd

import (
	"cmp"
	"fmt"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Exit statuses that PID 1 gives a process which it could not set up; the
// program never ran. They are those of systemd.exec(5).
const (
	firstSetupStatus = 200
	lastSetupStatus  = 245
	statusChdir      = 200
	statusExec       = 203
	statusUser       = 217
)

// explainSetupFailure turns the exit status of a process that PID 1 could not set up into an error. Permanent faults
// become StartErrors.
func explainSetupFailure(p *preparedStart, status int32) error {
	id := p.spec.ID
	var why error
	switch status {
	case statusChdir:
		why = fmt.Errorf("the working directory %s does not exist or may not be entered", p.dir)
	case statusExec:
		if why = cmp.Or(program.Executable(p.path), program.ExplainBoundingSet(p.path)); why == nil {
			why = fmt.Errorf("%s cannot be executed: it is not a program for this machine, its interpreter or loader is missing, or the copy's user may not read it",
				p.path)
		}
	case statusUser:
		why = fmt.Errorf("systemd cannot switch to the user %q", p.spec.User)
	default:
		return fmt.Errorf("start %s: systemd could not set the process up: status %d (see systemd.exec(5))", id, status)
	}
	return &workload.StartError{ID: id, Err: why}
}
