package events

// AppPlaced: the leader has assigned the copy to a host.
type AppPlaced struct {
	Host    string         `json:"host" show:"all"`            // where it will run
	Version string         `json:"version" show:"all"`         // version to run
	Ports   map[string]int `json:"ports,omitempty" show:"all"` // ports assigned by name
	Reason  string         `json:"reason" show:"sentence"`     // why that host was chosen
}

// AppUnplaced: the copy has no host, because none fits or it is not wanted.
type AppUnplaced struct {
	Host   string `json:"host,omitempty" show:"all"` // the host that it was on, if any
	Reason string `json:"reason" show:"sentence"`    // why the copy has no host
}

// AppStarted: the copy's process runs, for the first time in this placement.
type AppStarted struct {
	Pid     int            `json:"pid"`                        // process id
	Version string         `json:"version" show:"all"`         // version that runs
	Start   int            `json:"start"`                      // number of this start within the placement, from 1
	Ports   map[string]int `json:"ports,omitempty" show:"all"` // ports by name
}

// AppReady: the copy passes its checks.
type AppReady struct {
	Version string `json:"version" show:"all"` // version that is ready
	AfterMS int64  `json:"after_ms"`           // time from start to ready
}

// AppUnhealthy: the copy runs but fails a check.
type AppUnhealthy struct {
	Check    string `json:"check" show:"all"`                // type of the check
	Failures int    `json:"failures"`                        // failures in a row
	Error    string `json:"error,omitempty" show:"sentence"` // last error
}

// AppExited: the copy's process ended without being asked to.
type AppExited struct {
	Pid    int    `json:"pid"`                         // process id
	Code   *int   `json:"code"`                        // exit code; null if killed by a signal or not known
	Signal string `json:"signal,omitempty" show:"all"` // name of the signal that ended it
	RanMS  int64  `json:"ran_ms"`                      // how long it ran

	OutOfMemory bool   `json:"out_of_memory,omitempty"`     // true if the kernel killed it for lack of memory
	MemoryLimit int64  `json:"memory_limit,omitempty"`      // the limit that it reached, in bytes; absent if the host had no memory left
	Reason      string `json:"reason,omitempty" show:"all"` // the cause of the exit, in words
}

// AppRestarted: the copy runs again after an exit.
type AppRestarted struct {
	Pid     int    `json:"pid"`           // new process id
	AfterUS int64  `json:"after_us"`      // time from detecting the exit until the new process executes
	By      string `json:"by" show:"all"` // what restarted it: agent, pid1 or keeper (the process that guards a singleton)
	Start   int    `json:"start"`         // number of this start within the placement, from 1
}

// AppStopped: the copy was stopped on purpose.
type AppStopped struct {
	Reason    string `json:"reason" show:"sentence"` // why it was stopped
	Killed    bool   `json:"killed"`                 // true if the grace period ran out and the process group was killed
	TookMS    int64  `json:"took_ms,omitempty"`      // time from the stop signal until the copy ended
	RunEnded  bool   `json:"run_ended,omitempty"`    // true if the leader, and not the host of the copy, reports the end of a job's run
	OnRequest bool   `json:"on_request,omitempty"`   // true if a user or a rule has stopped the copy through the leader, and it stays stopped
	RunFailed bool   `json:"run_failed,omitempty"`   // true if the run that has ended has failed
}

// AppMoved: the copy was moved from one host to another.
type AppMoved struct {
	From   string `json:"from" show:"all"`         // host it was on
	To     string `json:"to" show:"all"`           // host it is on now
	Reason string `json:"reason" show:"sentence"`  // why it was moved
	As     string `json:"as,omitempty" show:"all"` // the copy's new name, if it has one
}

// AppFenced: the copy was stopped because its lease ended.
type AppFenced struct {
	Token  uint64 `json:"token"`             // fencing token of the grant that ended
	Reason string `json:"reason" show:"all"` // why the lease ended
}

// AppNeedsHuman: automatic recovery of the copy has given up for now.
type AppNeedsHuman struct {
	Reason   string `json:"reason" show:"sentence"` // the failure, and the attempts to recover
	Restarts int    `json:"restarts,omitempty"`     // restarts within the window
	RunEnded bool   `json:"run_ended,omitempty"`    // true if the leader, and not the host of the copy, reports the end of a job's run
}

// AppAfterTimeout: the copy has stopped waiting for its dependencies (the "after" setting), and starts although they are not
// ready.
type AppAfterTimeout struct {
	Apps     []string `json:"apps" show:"all"` // the apps that are not ready
	WaitedMS int64    `json:"waited_ms"`       // how long the copy has waited
}

// AppSelected: the copy now gets a port's traffic, because it has passed the check for that role, such as "is the primary".
type AppSelected struct {
	Port string `json:"port" show:"all"` // the name of the port
}

// AppDeselected: the copy no longer gets a port's traffic, because it has failed the check for that role. It keeps running.
type AppDeselected struct {
	Port  string `json:"port" show:"all"`       // the name of the port
	Error string `json:"error" show:"sentence"` // the result of the check
}

// AppDiverted: the copy runs, but gets new traffic only if no other copy can take it.
type AppDiverted struct {
	Cause  string `json:"cause" show:"all"`       // check, for all hosts; errors or silence, for the ingress of the event's host
	Reason string `json:"reason" show:"sentence"` // what was seen
}

// The causes of AppDiverted.
const (
	DivertedForCheck   = "check"
	DivertedForErrors  = "errors"
	DivertedForSilence = "silence"
)

// AppUndiverted: the diversion that is the event's cause has ended.
type AppUndiverted struct{}

// AppFilesKept: a volume was updated from a new version of its source files, but some files were left untouched. Either the
// app had modified them, or the new source lacks them and they may be the app's data.
type AppFilesKept struct {
	Volume string   `json:"volume" show:"all"`  // name of the volume
	Files  []string `json:"files" show:"login"` // the first few untouched files, as paths within the volume
	More   int      `json:"more,omitempty"`     // number of further untouched files
}

// AppScratchDropped: the host has deleted files that the copy had written outside of its volumes. Empty files, and the files of
// a job's run or of a one-off command, cause no event.
type AppScratchDropped struct {
	Cause string `json:"cause" show:"all"` // update, left (the copy has moved or was removed) or crash_loop
	Bytes int64  `json:"bytes"`            // size of the files
	More  bool   `json:"more,omitempty"`   // there were too many files to measure, so the size is a lower bound
	Dir   string `json:"dir" show:"login"` // the directory in the copy that held most of them
}

// AppReloaded: the running copy has got new values of its secrets, or new files, without a restart.
type AppReloaded struct {
	Pid     int    `json:"pid"`                         // id of the copy's first process
	Version string `json:"version" show:"all"`          // version that the copy has now
	Signal  string `json:"signal,omitempty" show:"all"` // SIGHUP, if a changed secret or file has on_change = "signal"
}

// AppDataRemoved: the copy was removed permanently, and its host has set its data aside.
type AppDataRemoved struct {
	Path  string `json:"path" show:"all"`  // where the data is now on the host
	Until string `json:"until" show:"all"` // when the data will be deleted; a full disk deletes it earlier if the mesh has the same or newer data
}

// AppDataDeleted: a host has deleted data of the copy that it had set aside.
type AppDataDeleted struct {
	Path  string `json:"path" show:"all"` // where the data was on the host
	Early bool   `json:"early,omitempty"` // the disk was full, and the mesh has the same or newer data
}

// AppFilesCopied: a user copies files into or out of a volume of the copy.
type AppFilesCopied struct {
	Path      string `json:"path" show:"login"`    // the volume and the path in it, at most 1 KiB
	Direction string `json:"direction" show:"all"` // "into" or "out of"
	By        string `json:"by" show:"all"`        // the user who copies the files
}

// AppExec: a user runs a command in the copy's environment.
type AppExec struct {
	Command  string `json:"command" show:"login"` // the command line, at most 1 KiB
	Terminal bool   `json:"terminal,omitempty"`   // the command has a terminal
	OneOff   bool   `json:"one_off,omitempty"`    // the command was started by ganglion run
	By       string `json:"by" show:"all"`        // who runs it
}
