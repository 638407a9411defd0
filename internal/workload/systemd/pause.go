//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/keeper"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
)

// logNotice is syslog's notice level. As LogLevelMax= it suppresses PID 1's messages about each start and end of a unit.
const logNotice = int32(5)

var errNoCgroupV2 = errors.New("this host mounts no control groups of version 2; boot it with systemd.unified_cgroup_hierarchy=1")

// Pause implements workload.Pauser.
func (d *Driver) Pause(ctx context.Context, ids []workload.CopyID, limit time.Duration) (workload.Pause, error) {
	return pauses.Pause(ctx, ids, limit, d.startPauseHelperProcess, d.pauseTarget)
}

func (d *Driver) pauseTarget(id workload.CopyID) (pauses.PausableCopy, error) {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return pauses.PausableCopy{}, err
	}
	return pauses.PausableCopy{Gate: &s.pauseLock, Describe: func(ctx context.Context, task *pauses.Request) error {
		if h := s.runningUnit(); h != nil && !h.hasEnded() {
			if err := task.SetMainProcess(h.appInstance()); err != nil {
				return err
			}
			task.Parts = append(task.Parts, h.processesToPause(h.unit, h.Instance().Pid))
		}
		return d.resolveUnitCgroups(ctx, task)
	}}, nil
}

// processesToPause returns which of the unit's processes to pause: its whole cgroup, except for the process that supervises
// a singleton copy.
func (h *handle) processesToPause(cgroup string, mainPid int) pauses.ProcessSet {
	part := pauses.ProcessSet{Group: cgroup}
	if h.spec.Lease != nil {
		part.Keeper = pauses.Process{Pid: mainPid, Start: startTime(mainPid)}
	}
	return part
}

// resolveUnitCgroups replaces the unit names in a pause request by the units' cgroup directories. It drops the units that
// have ended.
func (d *Driver) resolveUnitCgroups(ctx context.Context, task *pauses.Request) error {
	units := task.Parts
	task.Parts = nil
	for _, part := range units {
		props, err := d.bus.unitProperties(ctx, part.Group, pid1.Service)
		if err != nil {
			return fmt.Errorf("find the control group of %s: %w", part.Group, err)
		}
		if stringProp(props, "ControlGroup") == "" {
			continue
		}
		if part.Group = serviceCgroupDir(props); part.Group == "" {
			return errNoCgroupV2
		}
		task.Parts = append(task.Parts, part)
	}
	return nil
}

// serviceCgroupDir returns the directory of a service's cgroup v2; empty if it has none.
func serviceCgroupDir(service map[string]dbus.Variant) string {
	return cgroupDir(stringProp(service, "ControlGroup"))
}

// cgroupDir returns the directory of a cgroup v2, given its path in the hierarchy; empty if there is none.
func cgroupDir(group string) string {
	for _, root := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
		if _, err := os.Stat(filepath.Join(root, "cgroup.controllers")); err == nil && group != "" {
			return filepath.Join(root, group)
		}
	}
	return ""
}

// startPauseHelperProcess starts the helper process that pauses and resumes copies; it implements pauses.StartHelperFunc. The helper gets
// a systemd unit of its own, so that it survives if the agent's unit is stopped or killed.
func (d *Driver) startPauseHelperProcess(ctx context.Context, socket *os.File) (kill func(), err error) {
	if len(d.cfg.Guard) == 0 {
		return nil, workload.ErrNoHelpers
	}
	unit := pauseHelperPrefix + d.tag + nonce() + unitSuffix
	err = d.bus.submitTransientUnit(ctx, unit, []property{
		prop("Description", "ganglion guard of a pause"),
		prop("ExecStart", []execStart{execStartFor(d.cfg.Guard[0], d.cfg.Guard, workload.Spec{})}),
		prop("StandardInputFileDescriptor", dbus.UnixFD(socket.Fd())),
		prop("StandardOutput", "null"), prop("StandardError", "journal"),
		prop("DefaultDependencies", false),
		prop("CollectMode", "inactive-or-failed"),
		prop("OOMScoreAdjust", int32(-900)),
		prop("LogLevelMax", logNotice),
	})
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = d.bus.kill(ctx, unit, "all", sigkill) // ignore the error: the helper process has usually exited already
	}, err
}

// interruptPause ends any pause of the copy, and blocks new pauses until the returned function is called.
func (d *Driver) interruptPause(id workload.CopyID, cause error) (done func()) {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return func() {} // Close has ended all pauses
	}
	return s.pauseLock.ResumeAndBlockPauses(cause)
}

// resumeIfLeftPaused resumes an adopted unit that the previous agent paused and never resumed. That happens if both the
// agent and its pause helper process were killed. It does not undo an operator's `systemctl freeze`.
func (h *handle) resumeIfLeftPaused(service, unit map[string]dbus.Variant) {
	part := h.processesToPause(serviceCgroupDir(service), int(serviceStateOf(service).mainPID))
	byOperator := strings.HasPrefix(stringProp(unit, "FreezerState"), "fr") // matches "freezing" and "frozen", also with the suffix "-by-parent"
	if part.Group != "" && (part.Keeper.Pid != 0 || !byOperator && pauses.Frozen(part.Group)) {
		part.Resume()
	}
}

// singletonHandle is the handle of a singleton copy, which may run only while it holds a lease. The unit's main process
// enforces that, and runs the copy as its child.
type singletonHandle struct {
	*keeper.Handle
	unit *handle
}

// Stop implements workload.Handle.
func (h *singletonHandle) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	defer h.unit.d.interruptPause(h.unit.spec.ID, pauses.ErrStopped)()
	return h.Handle.Stop(ctx, sig, grace)
}
