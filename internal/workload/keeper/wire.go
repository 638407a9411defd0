package keeper

import (
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Command is the subcommand that runs the ganglion binary as a lease keeper: the process that stops a singleton copy when
// its lease expires.
const Command = "keeper"

// Allowance is how much time the lease keeper process has to kill the copy after the lease expires. After that, a kernel
// timer kills the process, and the copy's main process dies with it. The value is well below the safety margin that every
// lease includes for killing the copy, the kill allowance (K).
const Allowance = 150 * time.Millisecond

// Program describes the program that a lease keeper process starts and restarts.
type Program struct {
	Path       string   `json:"path"`
	Argv       []string `json:"argv"`
	Env        []string `json:"env"` // complete environment, except GANGLION_START, which is added at each start
	Dir        string   `json:"dir"`
	User       *Account `json:"user,omitempty"`        // nil: the user that the lease keeper process was started as
	Plain      bool     `json:"plain,omitempty"`       // keep all privileges: the user is root
	KeepGroups bool     `json:"keep_groups,omitempty"` // the copy inherits the supplementary groups of its parent process
	// Cgroup is the directory of the copy's own cgroup v2. If it is empty, the copy's processes are found by walking the
	// process tree.
	Cgroup string `json:"cgroup,omitempty"`
	// Attach lists the cgroup v1 files to which the pid of each started process is written.
	Attach []string `json:"attach,omitempty"`
	// Grace is how long the copy may take to exit when systemd stops its unit or the host shuts down. It counts from when
	// the copy is sent its stop signal.
	Grace time.Duration `json:"grace,omitempty"`
	// Settings holds the copy's process settings. The driver applies most of them. The lease keeper process applies only the
	// umask and the permission to bind ports below 1024, for which it needs CAP_NET_BIND_SERVICE itself.
	Settings workload.Settings `json:"settings,omitzero"`
	// FileCapabilities are those that the copy may gain; see program.Confinement.
	FileCapabilities program.Capabilities `json:"file_capabilities,omitempty"`
	// Image describes the container image to mount and run, if any. When Image is set, it takes the place of Path, Dir, User
	// and Settings.
	Image *container.Plan `json:"image,omitempty"`
}

// Account is the user that a program runs as.
type Account struct {
	UID    uint32   `json:"uid"`
	GID    uint32   `json:"gid"`
	Groups []uint32 `json:"groups,omitempty"` // supplementary groups; nil inherits those of the forking thread
}

// ExitStatus is the exit status of one run of the copy, as sent over the control socket. Handle converts it to a workload.Exit.
type ExitStatus struct {
	Start  int            `json:"start"`
	Code   int            `json:"code"`
	Signal syscall.Signal `json:"signal,omitempty"` // signal that killed the process; 0 if it exited by itself
	Ran    time.Duration  `json:"ran"`
	Fenced bool           `json:"fenced,omitempty"` // the copy was stopped because its lease was expiring
}

// Status is the state of a singleton copy and its lease, as reported by the lease keeper process that supervises the copy.
type Status struct {
	Phase     string         `json:"phase"` // idle, starting, running, ending, waiting, over
	Start     int            `json:"start"` // number of the last start
	Pid       int            `json:"pid,omitempty"`
	StartTime uint64         `json:"start_time,omitempty"` // start time of the process Pid, in clock ticks since boot
	Began     time.Duration  `json:"began,omitempty"`      // when the copy's current main process was started, as time since boot
	Lease     workload.Lease `json:"lease"`
	Last      ExitStatus     `json:"last,omitzero"` // the copy's latest exit status; Last.Start is 0 before the first exit
	// Delayed is true if the copy has exited and its restart is postponed by a back-off or a freeze. The agent may then
	// cancel that restart and do it itself.
	Delayed bool   `json:"delayed,omitempty"`
	Why     string `json:"why,omitempty"` // the error of the last restart, if it failed
}

// IsSupervisingCopy reports whether the copy is running or is going to be restarted. It is false once the lease has expired, because an
// expired lease cannot be extended and any remaining processes get killed.
func (s Status) IsSupervisingCopy() bool {
	return s.Start > 0 && s.Phase != string(phaseOver) && bootclock.Now() < s.Lease.Deadline
}

// wireFormat is the latest version of the protocol between the agent and a lease keeper process. The two may be of different
// releases. A new required field raises the version; a new optional field does not. A reply uses the version of its request,
// and requests of an unknown version are refused.
const wireFormat = 1

// request is a message from the agent to a lease keeper process, sent as one line of JSON. A connection normally carries one
// request. Only a watch connection may carry more, to cancel pending restarts.
type request struct {
	Format   int             `json:"format,omitempty"` // 0 means format 1
	Op       string          `json:"op"`
	Program  *Program        `json:"program,omitempty"`
	Lease    *workload.Lease `json:"lease,omitempty"`
	Start    int             `json:"start,omitempty"`
	Token    uint64          `json:"token,omitempty"`
	Deadline time.Duration   `json:"deadline,omitempty"`
	Signal   syscall.Signal  `json:"signal,omitempty"`
	Grace    time.Duration   `json:"grace,omitempty"`
	Hold     bool            `json:"hold,omitempty"`
}

// The operations of requests, with the fields that each one uses.
const (
	opStart         = "start"  // start the copy for the first time; uses Program, Lease and Start
	opExtend        = "extend" // extend the lease; uses Token and Deadline
	opStop          = "stop"   // stop the copy without a restart; uses Signal and Grace
	opSignal        = "signal" // send request.Signal to the copy's main process
	opStatus        = "status"
	opWatch         = "watch" // stream the status, now and at each change
	opCancelRestart = "take"  // cancel the pending restart, so that the agent can do it instead; uses Start
	opFreeze        = "hold"  // suspend restarts if request.Hold is true, or else resume them
)

// reply is a message from a lease keeper process to the agent, sent as one line of JSON.
type reply struct {
	Format int           `json:"format,omitempty"` // protocol version, copied from the request
	Status Status        `json:"status"`
	Err    string        `json:"err,omitempty"`
	Errno  syscall.Errno `json:"errno,omitempty"` // error number, if the exec of the copy has failed
}

// Limits of the protocol.
const (
	maxRequestBytes = 4 << 20 // size of a request; the kernel refuses larger environments
	maxReplyBytes   = 16 << 10
	maxConns        = 32
	ioTimeout       = 5 * time.Second
)
