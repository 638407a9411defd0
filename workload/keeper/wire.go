package keeper

import (
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/bootclock"
	"github.com/ganglion-mesh/ganglion/workload/container"
)

// Command is the command-line argument that makes the ganglion binary run as a keeper.
const Command = "keeper"

// Allowance is how long after the lease's deadline the kernel kills a keeper process that has not killed its copy. The
// copy's main process dies with the keeper. Allowance is well below the time that every lease reserves for killing its copy,
// the kill allowance (K).
const Allowance = 150 * time.Millisecond

// Program describes the program that a keeper starts and restarts.
type Program struct {
	Path       string   `json:"path"`
	Argv       []string `json:"argv"`
	Env        []string `json:"env"` // the whole environment except GANGLION_START, which the keeper adds
	Dir        string   `json:"dir"`
	User       *Account `json:"user,omitempty"`        // nil: the user that the keeper was started as
	Plain      bool     `json:"plain,omitempty"`       // keep all privileges: the user is root
	KeepGroups bool     `json:"keep_groups,omitempty"` // the copy inherits the keeper's supplementary groups
	// Cgroup is the directory of the copy's own cgroup v2. If empty, the copy consists of all descendants of the keeper.
	Cgroup string `json:"cgroup,omitempty"`
	// Attach lists the cgroup v1 files to which the pid of each started process is written.
	Attach []string `json:"attach,omitempty"`
	// Grace is how long the copy may take to exit when the keeper process gets SIGTERM from PID 1. The keeper then sends the
	// copy the stop signal that the lease names.
	Grace time.Duration `json:"grace,omitempty"`
	// Settings has the copy's process settings. The keeper applies only the umask and LowPorts, and the driver applies the
	// rest. For LowPorts the keeper must have CAP_NET_BIND_SERVICE.
	Settings workload.Settings `json:"settings,omitzero"`
	// Image is set if the copy runs a container image, which the keeper mounts. It then replaces Path, Dir, User and Settings.
	Image *container.Plan `json:"image,omitempty"`
}

// Account is the user that a program runs as.
type Account struct {
	UID    uint32   `json:"uid"`
	GID    uint32   `json:"gid"`
	Groups []uint32 `json:"groups,omitempty"` // supplementary groups; nil inherits those of the forking thread
}

// Ended is the exit status of one run of the copy, in the keeper's wire format. Handle converts it to a workload.Exit.
type Ended struct {
	Start  int            `json:"start"`
	Code   int            `json:"code"`
	Signal syscall.Signal `json:"signal,omitempty"` // signal that killed the process; 0 if it exited by itself
	Ran    time.Duration  `json:"ran"`
	Fenced bool           `json:"fenced,omitempty"` // the copy was stopped because its lease was expiring
}

// Status is the current state of a keeper.
type Status struct {
	Phase     string         `json:"phase"` // idle, starting, running, ending, waiting, over
	Start     int            `json:"start"` // number of the last start
	Pid       int            `json:"pid,omitempty"`
	StartTime uint64         `json:"start_time,omitempty"` // start time of the process Pid, in clock ticks since boot
	Began     time.Duration  `json:"began,omitempty"`      // when the keeper started the process Pid, as time since boot
	Lease     workload.Lease `json:"lease"`
	Last      Ended          `json:"last,omitzero"` // the copy's latest exit status; Last.Start is 0 before the first exit
	// Delayed means that a restart is waiting, which the agent may take over.
	Delayed bool   `json:"delayed,omitempty"`
	Why     string `json:"why,omitempty"` // the error of the last restart, if it failed
}

// Keeps reports whether the keeper runs a copy, or will restart one. It is false once the lease has expired: nobody can
// extend the lease then, and the keeper kills the remaining processes.
func (s Status) Keeps() bool {
	return s.Start > 0 && s.Phase != string(phaseOver) && bootclock.Now() < s.Lease.Deadline
}

// wireFormat is the latest version of the protocol between agents and keepers, which may be of different releases. A new
// optional field keeps the version; a new required field raises it. A keeper answers in the version of the request, and
// refuses versions that it does not know.
const wireFormat = 1

// request is a message to a keeper, sent as one line of JSON. A connection carries one request, except that opTake
// requests may follow an opWatch.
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
	opStart  = "start"  // start the copy for the first time; uses Program, Lease and Start
	opExtend = "extend" // extend the lease; uses Token and Deadline
	opStop   = "stop"   // stop the copy without a restart; uses Signal and Grace
	opSignal = "signal" // send request.Signal to the copy's main process
	opStatus = "status"
	opWatch  = "watch" // the keeper sends its status now and at each change
	opTake   = "take"  // the agent takes over the restart that follows start number request.Start
	opFreeze = "hold"  // suspend restarts if request.Hold is true, or else resume them
)

// reply is a message from a keeper, sent as one line of JSON.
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
