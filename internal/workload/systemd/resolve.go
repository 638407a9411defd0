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
	statusNamespace  = 226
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
		why = cmp.Or(program.Executable(p.path), program.ExplainBoundingSet(p.path), explainSandboxedExec(p))
		if why == nil {
			why = fmt.Errorf("%s cannot be executed: it is not a program for this machine, its interpreter or loader is missing, or the copy's user may not read it",
				p.path)
		}
	case statusUser:
		why = fmt.Errorf("systemd cannot switch to the user %q", p.spec.User)
	default:
		if status == statusNamespace && p.spec.Sandbox != nil {
			return fmt.Errorf(`start %s: systemd could not set the sandbox up (status %d); write "-" before each of its paths that may be missing`, id, status)
		}
		return fmt.Errorf("start %s: systemd could not set the process up: status %d (see systemd.exec(5))", id, status)
	}
	return &workload.StartError{ID: id, Err: why}
}

// explainSandboxedExec names the key of a sandbox that may have denied the execution of a program. It returns nil if there is none.
func explainSandboxedExec(p *preparedStart) error {
	if p.spec.Sandbox == nil || len(p.spec.Sandbox.NoExecPaths) == 0 {
		return nil
	}
	return fmt.Errorf("%s cannot be executed; sandbox.exec_paths must list it, its interpreter and its libraries", p.path)
}
