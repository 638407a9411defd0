// Package workload defines the Driver contract for running copies. It also holds the pure
// logic that all drivers share: Supervisor for one copy, and Plan for the copies that a
// starting agent finds.
package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
)

// CopyID names one copy of an app: "web/2".
type CopyID struct {
	App string
	N   int
}

func (id CopyID) String() string { return id.App + "/" + strconv.Itoa(id.N) }

// IngressApp is the app name in the CopyID of a host's ingress. Drivers run the ingress as they run a copy. No app can
// have this name.
const IngressApp = "_ingress"

// Valid reports whether id can be part of the name of a file or a unit.
func (id CopyID) Valid() bool {
	named := id.App != "" && len(id.App) <= 63 && id.App[0] != '-' && strings.Trim(id.App, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
	return id.N >= 0 && (named || id.App == IngressApp)
}

// Compare orders copies by app and number.
func (id CopyID) Compare(other CopyID) int {
	return cmp.Or(cmp.Compare(id.App, other.App), cmp.Compare(id.N, other.N))
}

// ParseCopyID parses the form APP/NUMBER, which CopyID.String returns. A name with a leading dot is no app: the agent's own
// directories have such names, beside those of the apps.
func ParseCopyID(s string) (CopyID, error) {
	app, n, ok := strings.Cut(s, "/")
	num, err := strconv.Atoi(n)
	if !ok || err != nil || app == "" || app[0] == '.' || num < 0 {
		return CopyID{}, fmt.Errorf("copy %q: want APP/NUMBER", s)
	}
	return CopyID{App: app, N: num}, nil
}

// MarshalText implements encoding.TextMarshaler.
func (id CopyID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *CopyID) UnmarshalText(b []byte) (err error) {
	*id, err = ParseCopyID(string(b))
	return err
}

// Spec describes one copy completely, as a driver runs it: all defaults and placeholders are filled in.
type Spec struct {
	ID         CopyID            `json:"id"`
	Version    string            `json:"version"`
	Generation uint64            `json:"generation"` // incremented each time the copy is placed, or a restart is requested
	Command    []string          `json:"command"`
	Env        map[string]string `json:"env"` // the user's variables and PORT_*; drivers add GANGLION_*, PATH and STATE_DIR
	// User is the user to run as. The default is a private unprivileged user. An agent that does not run as root uses its
	// own user instead.
	User     string   `json:"user,omitempty"`
	Package  string   `json:"package,omitempty"` // directory of the unpacked artifact; empty: none
	Dir      string   `json:"dir,omitempty"`     // working directory; defaults to Package, or without one to the copy's own directory
	CPU      float64  `json:"cpu,omitempty"`     // CPU limit in cores, enforced where cgroups allow
	Memory   int64    `json:"memory,omitempty"`  // memory limit in bytes, enforced where cgroups allow
	Settings Settings `json:"settings,omitzero"`
	// Sandbox restricts a copy without a Container, and its commands. A driver that cannot enforce it refuses to start them.
	Sandbox *intent.Sandbox `json:"sandbox,omitempty"`
	// Container is set for a copy that runs an image.
	Container *Container `json:"container,omitempty"`
	// Volumes are the copy's data directories, each mounted at a path that only this copy sees.
	Volumes  []Volume `json:"volumes,omitempty"`
	Binds    []Bind   `json:"binds,omitempty"`    // bind mounts, sorted by Path
	SelfHeal bool     `json:"self_heal,omitzero"` // the driver's service manager (systemd) may restart the copy by itself
	// Secrets are the copy's secrets, sorted by name. SecretFiles provides them as files, and Driver.Start sets their
	// environment variables. The Spec of an adopted copy has none.
	Secrets []Secret `json:"-"`
	// Streams supplies stdin, stdout and stderr for a one-off command, whose output then bypasses the log. Streams.Argv and
	// Streams.Term are ignored.
	Streams *Command `json:"-"`
	// Empty tells a member of a clustered app why its volumes have no data. The program receives it in the environment
	// variable GANGLION_EMPTY. It is set only if the app declares `peers = true`; see state.EmptyCause.
	Empty string `json:"empty,omitempty"`
	// Once marks a job, or another copy that is never restarted. If it exits while no agent runs, the driver should keep its exit status for the next agent; see
	// the interface ExitStatusStore.
	Once bool `json:"once,omitzero"`
	// MayEnd marks a service that is done when it exits with 0. Neither the agent nor systemd may restart it then, and the
	// driver should keep that exit status, as it does for a job.
	MayEnd bool `json:"may_end,omitzero"`
	// Lease is set for a singleton. The copy then runs below a keeper process, which stops it when the lease expires. The
	// field is read only at the start: Spec.Equal ignores its values, and renewals are passed to Leased.Extend.
	Lease *Lease `json:"lease,omitempty"`
	// Renewed, if set, returns the latest deadline of Lease. It may be called from any
	// goroutine during the start.
	Renewed func() time.Duration `json:"-"`
}

// VolumesDir is the subdirectory of a copy's own directory that holds its volumes.
const VolumesDir = "volumes"

// SourceRecord is the suffix of NAME.source, the file that records where a volume's content came from. A volume with this
// file is not filled from an image. The file is stored next to the volume's directory, so it moves with the data. It is not
// inside the volume, where a web server might expose it.
const SourceRecord = ".source"

// Volume is the directory VolumesDir/Name of a copy, which the copy also sees mounted at Path.
type Volume struct {
	Name string `json:"name"`
	Path string `json:"path"`
}

// CurrentLease returns s.Lease, updated with any renewal since the Spec was made. Drivers call it at the end of a start, because
// a slow start can outlast the original deadline. s.Lease must not be nil.
func (s Spec) CurrentLease() Lease {
	lease := *s.Lease
	if s.Renewed != nil {
		lease.Deadline = max(lease.Deadline, s.Renewed())
	}
	return lease
}

// Instance is one running copy that a driver found or started. Pid and StartTime together
// identify the process, even after it exits.
type Instance struct {
	Spec      Spec      `json:"spec"`
	Start     int       `json:"start"`      // number of this start within the copy's placement, from 1 (GANGLION_START)
	Pid       int       `json:"pid"`        // process ID of the copy's first process
	StartTime uint64    `json:"start_time"` // field 22 of /proc/PID/stat, clock ticks since boot
	Since     time.Time `json:"since"`      // wall-clock time of the start; for display only, never for a decision
}

// Exit describes how a copy's first process ended. Known is false if the kernel could not
// report it (an adopted process on an old kernel).
type Exit struct {
	Known  bool
	Code   int            // exit status; meaningless if Signal is set or Known is false
	Signal syscall.Signal // the signal that killed the process; 0 if it exited by itself
	Ran    time.Duration
	At     time.Time // when the driver saw the exit; it has a monotonic clock reading
	Fenced bool      // the copy is a singleton, and was stopped because its lease expired
	OOM    OOM
	// Successor is the new instance, if the copy has already been restarted without the agent. systemd can do that, and so
	// can the helper process that supervises a singleton.
	Successor *Instance
}

// OOM describes a kill by the kernel for lack of memory.
type OOM struct {
	Killed bool
	Limit  int64 // the memory limit in bytes that the copy hit; 0 if the host ran out of memory
}

// String describes the kill for users, or returns "" if there was none.
func (o OOM) String() string {
	switch {
	case !o.Killed:
		return ""
	case o.Limit == 0:
		return "out of memory on the host"
	}
	return "out of memory, limit " + intent.Bytes(o.Limit).String()
}

// Succeeded reports whether the copy exited by itself with code 0.
func (e Exit) Succeeded() bool { return e.Known && e.Signal == 0 && e.Code == 0 }

// DeliverExit puts e into a handle's buffered channel of exits without blocking. If the
// channel is full, it drops the oldest exit. Only one goroutine may deliver to a channel
// at a time.
func DeliverExit(exits chan Exit, e Exit) {
	for {
		select {
		case exits <- e:
			return
		default:
		}
		select {
		case <-exits:
		default:
		}
	}
}

// Handle is a running copy. Its methods may be called from any goroutine.
type Handle interface {
	// Instance returns the copy as it runs now.
	Instance() Instance
	// Exited yields each exit of the copy, in order. If the driver does not restart copies itself, there is exactly
	// one, and then the channel is closed. If PID 1 restarts the copy there may be several, the last without Successor.
	// The channel is buffered, so a slow reader blocks nothing.
	Exited() <-chan Exit
	// Stop ends the copy and all its descendants: it sends sig, waits up to the grace period, and then kills the whole
	// group. With a grace period of zero it kills at once. It returns when none of them runs. If it returns nil, the exit
	// has already been sent on the Exited channel.
	Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error
	// Signal sends sig to the copy's first process.
	Signal(sig syscall.Signal) error
}

// Driver runs copies on this host. Its methods may be called concurrently, but only one at
// a time for each copy. Exec may overlap with anything, so that a slow check never delays
// a restart.
type Driver interface {
	// Start starts a copy for the nth time, and returns once its exec has succeeded. The first start of a Spec prepares
	// directories, users and output files, so that later starts of an equal Spec need only the exec. The start is recorded
	// before the exec, so that a later agent can adopt the copy.
	Start(ctx context.Context, spec Spec, n int) (Handle, error)
	// Adopt returns every copy that an earlier agent left running. It finds them by the records of their starts, or by a
	// marker on the running copy. It neither restarts nor stops any. It is called once, before any Start.
	Adopt(ctx context.Context) ([]Handle, error)
	// Exec runs a command as the copy would (same user, directory and
	// environment) and returns its combined output, at most 4 KiB, for exec
	// checks.
	Exec(ctx context.Context, spec Spec, argv []string) ([]byte, error)
	// Purge removes everything the host keeps for a copy that does not run: its output and its directory. A directory that
	// holds files is kept aside for some days, by the Go package "removed".
	Purge(ctx context.Context, id CopyID) error
}

// Dirs is an optional interface of a Driver, for installing a copy's data that comes from
// another host.
type Dirs interface {
	// CopyDir returns where a copy has its directory, or would have it.
	CopyDir(id CopyID) string
	// FilesOwner returns the owner that a copy's files must have before its first start.
	FilesOwner(spec Spec) (uid, gid int, err error)
	// ReplaceDir replaces the directory of a stopped copy by the given directory, which must be on the same file system. An
	// empty path leaves the copy without a directory. The old one is removed as by Driver.Purge. The change is durable when
	// ReplaceDir returns nil.
	ReplaceDir(ctx context.Context, id CopyID, with string) error
}

// StateDirs is an optional interface of a Driver that knows a copy's STATE_DIR before the
// start.
type StateDirs interface {
	StateDir(id CopyID) string
}

// Sandboxer is an optional interface of a Driver that enforces Spec.Sandbox.
type Sandboxer interface {
	// SandboxSupport returns which settings the host can enforce, or nil if that is not known yet. It does not block.
	SandboxSupport() *hardening.Support
}

// ErrNoHelpers is returned by a start that needs a helper process, such as a keeper, if no command line for helpers is
// configured.
var ErrNoHelpers = errors.New("the program that embeds the agent must call agent.RunHelper first in main")

// StartError is a start failure that will repeat until its cause is fixed, such as a missing or non-executable binary,
// or an unknown user. The supervisor reports it at once, and does not count it against the restart limit.
type StartError struct {
	ID  CopyID
	Err error
}

func (e *StartError) Error() string { return "start " + e.ID.String() + ": " + e.Err.Error() }

func (e *StartError) Unwrap() error { return e.Err }
