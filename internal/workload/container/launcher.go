//go:build linux

package container

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// launchFormat is the format number of the file that holds a Launch. It is needed because, after an upgrade, systemd
// restarts a copy with the new binary and the old file.
const launchFormat = 1

// Launch holds the instructions for the launcher, a short-lived helper that runs first in a systemd unit. The launcher
// either starts a container, or starts a command inside a running container. It hands the new process over to systemd as the
// unit's main process, and exits.
type Launch struct {
	Plan     *Plan    `json:"plan"`
	Argv     []string `json:"argv"`
	Env      []string `json:"env"` // the environment, except for GANGLION_START, which the systemd unit supplies
	Terminal string   `json:"terminal,omitempty"`
	// Pid and StartTime identify the main process of the running copy whose container the command enters. If they are 0,
	// the launcher starts the copy itself.
	Pid       int    `json:"pid,omitempty"`
	StartTime uint64 `json:"start_time,omitempty"`
}

// FaultSuffix names the launcher's error file. If the launcher reads its instructions from PATH and fails, it writes the
// error to PATH.fault.
const FaultSuffix = ".fault"

// launchError is the error of a failed launch, as the launcher saves it for the agent.
type launchError struct {
	Text  string        `json:"text"`
	Errno syscall.Errno `json:"errno,omitempty"`
}

func (e *launchError) Error() string { return e.Text }

func (e *launchError) Unwrap() error { return e.Errno }

// Write saves l to path. The file holds secrets, so path must be on a tmpfs.
func (l Launch) Write(path string) error {
	b, err := durable.Marshal(launchFormat, l)
	if err != nil {
		return err
	}
	return os.WriteFile(path, b, 0o600)
}

// ReadLaunchError returns the error that a failed launcher has left behind, or nil if there is none. path is the file that holds its
// Launch.
func ReadLaunchError(launchFile string) error {
	var f launchError
	if b, err := os.ReadFile(launchFile + FaultSuffix); err != nil || json.Unmarshal(b, &f) != nil {
		return nil //nolint:nilerr // no launch has failed
	}
	return &f
}

// RunLauncher is the main function of a launcher process; path is the file with its Launch. It returns the exit status.
func RunLauncher(path string, errs io.Writer) int {
	err := launch(path)
	if err == nil {
		return 0
	}
	f := launchError{Text: err.Error()}
	f.Errno, _ = errors.AsType[syscall.Errno](err)
	b, _ := json.Marshal(f) // cannot fail: the value holds only a string and a number
	if os.WriteFile(path+FaultSuffix, b, 0o600) != nil {
		fmt.Fprintln(errs, "ganglion:", err)
	}
	return spawn.FailedStatus
}

func launch(path string) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var l Launch
	if err := durable.Unmarshal(b, launchFormat, &l); err != nil || l.Plan == nil || len(l.Argv) == 0 {
		return errors.Join(fmt.Errorf("read %s: it is not a launch", path), err)
	}

	proc := Process{Argv: l.Argv, Env: append(l.Env, "GANGLION_START="+os.Getenv("GANGLION_START")), Files: [3]uintptr{0, 1, 2}, Terminal: l.Terminal}
	if l.Pid != 0 { // a command in a running copy: report READY before its exec, as it may exit at once
		proc.Sibling = func(pid int) error { return notifySystemd(fmt.Sprintf("MAINPID=%d\nREADY=1", pid)) }
		_, _, err = l.Plan.ExecInContainer(workload.Instance{Pid: l.Pid, StartTime: l.StartTime}, proc)
		return err
	}

	ns, err := l.Plan.Mount()
	if err != nil {
		return err
	}
	defer ns.Close()
	proc.Sibling = func(pid int) error { return notifySystemd(fmt.Sprintf("MAINPID=%d", pid)) }
	if _, _, err = ns.Start(proc); err != nil {
		return err
	}
	return notifySystemd("READY=1")
}

// notifySystemd sends a state to systemd, and waits until systemd has processed it: see sd_notify_barrier(3).
func notifySystemd(state string) error {
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	defer unix.Close(socket)
	r, w, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	defer r.Close()

	to := &unix.SockaddrUnix{Name: os.Getenv("NOTIFY_SOCKET")}
	err = errors.Join(unix.Sendmsg(socket, []byte(state), nil, to, 0), unix.Sendmsg(socket, []byte("BARRIER=1"), unix.UnixRights(int(w.Fd())), to, 0), w.Close())
	if err == nil {
		_, err = io.Copy(io.Discard, r)
	}
	if err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	return nil
}
