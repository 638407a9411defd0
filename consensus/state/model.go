// Package state is the replicated State of the mesh, the Commands that change it, and the assignments and observations
// that agents exchange about it. Package planner proposes the commands. Package topology has the types that users see.
//
// Nothing here reads a clock, a random source, a file or a network, and no map order reaches a
// result: every voter computes the same.
package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// App is a declared app as stored.
type App struct {
	Spec     intent.App `json:"spec"`    // the specification as last applied
	Version  string     `json:"version"` // the version name of Spec
	Set      string     `json:"set,omitempty"`
	Created  uint64     `json:"created"`  // log index of the first declaration; a restore takes it from the snapshot
	Modified uint64     `json:"modified"` // log index at which a user last changed, stopped, started or retried the app

	// Versions holds every version that a placement still names, the current
	// one, the stable one, and those in History.
	Versions map[string]intent.App `json:"versions"`
	// Stable is the last proved version: every copy ran it and was ready for healthy_for. While Version differs from
	// Stable, a change is under way.
	Stable string `json:"stable,omitempty"`

	Stopped       bool             `json:"stopped,omitempty"`
	StoppedCopies []int            `json:"stopped_copies,omitempty"` // sorted numbers of the copies that were stopped individually
	RestartAt     uint64           `json:"restart_at,omitempty"`     // log index of the last restart request; copies started before it must restart
	Rollout       topology.Rollout `json:"rollout,omitzero"`
	Job           Job              `json:"job,omitzero"` // the runs of a one-shot or scheduled app

	// AwaitsData is set, together with Stopped, while a client copies the first files into volumes. The stopped copies are
	// still placed, so that each has a host for its data. Starting the app clears the flag.
	AwaitsData bool `json:"awaits_data,omitempty"`

	// History lists the last versions that users applied, oldest first. It has at most MaxHistory entries.
	History []Applied `json:"history,omitempty"`

	// Signed maps a version to the key that verified the signature of its package. It has only the versions that were
	// declared while the mesh required signatures.
	Signed map[string]string `json:"signed,omitempty"`

	// Placed is the highest number of regular copies that were ever placed at once. Copies beyond that number have
	// never been placed.
	Placed int `json:"placed,omitempty"`

	// Unfit lists the hosts on which replacement copies of the current version failed. After failures on MaxTried
	// hosts, no replacement starts until a user changes the app.
	Unfit []topology.Unfit `json:"unfit,omitempty"`

	// Homes records which host has the data of each copy, sorted by copy number. Only apps with volumes have homes.
	Homes []Home `json:"homes,omitempty"`
	// LastHosts has the host of each copy that has lost its placement, and has left files there outside of volumes.
	LastHosts map[int]string `json:"last_hosts,omitempty"`
	// RuleStops has the copies that reflexes have stopped, by number.
	RuleStops map[int]RuleStop `json:"rule_stops,omitempty"`
	// MountHomeKnown is set once a user has declared or dismissed the app in a mesh in which a writable mount gives a home.
	MountHomeKnown bool `json:"mount_home_known,omitempty"`
	// KeepsWorkers is set if workers could get the app's secrets or volumes below WriterLevel, and so still may.
	KeepsWorkers bool `json:"keeps_workers,omitempty"`
	// KeptOpen is set when the mesh rises to WriterLevel, and only shrinks after that.
	KeptOpen topology.KeptOpen `json:"kept_open,omitzero"`
	// Proofs holds the results of proofs, sorted by copy number. They stay when a copy moves to another
	// host.
	Proofs []Proof `json:"proofs,omitempty"`
	// FailedBackups has the ids of the latest backups whose last proof has failed, oldest first.
	FailedBackups []string `json:"failed_backups,omitempty"`
	// Overwritten has the times at which the latest loads of a dump into the running app began, in Unix milliseconds.
	Overwritten []int64 `json:"overwritten,omitempty"`
	// Loaded is the outcome of the last restore of a dump into the running app.
	Loaded topology.LoadResult `json:"loaded,omitzero"`

	// Told points to the app's latest apply or rollout event. Later events about its copies cite that event as their cause.
	// Scheduling does not use it.
	Told Ref `json:"told,omitzero"`
}

// Placement puts a copy on a host.
type Placement struct {
	App        string         `json:"app"`
	N          int            `json:"n"` // copies count from 0; numbers may have gaps after the count went down
	Host       string         `json:"host"`
	Version    string         `json:"version"`
	Ports      map[string]int `json:"ports,omitempty"`
	Generation uint64         `json:"generation"`        // set by Apply: index at which the copy was last placed, updated or (re)started
	Stopped    bool           `json:"stopped,omitempty"` // set by Apply: the host keeps it stopped
	// Leaving says why the copy must go to another host. The copy is placed on the new host only after the old host has
	// reported it gone, so that a move never creates an extra copy.
	Leaving string `json:"leaving,omitempty"`
	// Surge marks a copy beyond the count, which exists while a rollout needs it. Hosts read
	// Assignment.Surge instead.
	Surge bool `json:"surge,omitempty"`
	// Relief is set on a temporary extra copy that was started to replace another one. It says which copy that is.
	Relief *Relief `json:"relief,omitempty"`
	// Tried lists the hosts on which this version of the copy kept failing, so that the copy was or will be moved.
	Tried []string `json:"tried,omitempty"`
	// Evicted is the reason why a reflex evicted the copy; see Evict. The copy runs until the
	// planner moves it.
	Evicted string `json:"evicted,omitempty"`
	// EvictedChain lists the rules whose actions led to the eviction, and EvictedBy is the
	// event of the last action. Both are used only in events.
	EvictedChain string `json:"evicted_chain,omitempty"`
	EvictedBy    string `json:"evicted_by,omitempty"`
	// Goal is the host to which a user moves a copy without volumes. The copy leaves as in a
	// drain.
	Goal string `json:"goal,omitempty"`
	// LeavesFiles is set with Goal if the user gives up the files that the copy has outside of volumes.
	LeavesFiles bool `json:"leaves_files,omitempty"`
	// FilesFrom is the id of the transfer that has brought the directory of a copy without volumes to this host, or 0.
	FilesFrom uint64 `json:"files_from,omitempty"`
	// Departure is set while a move or a drain stops a ready copy, and stays on its new host.
	Departure *Departure `json:"departure,omitempty"`
	// Ended is set if the copy is never restarted and has had its run. Its host does not start it.
	Ended *RunEnd `json:"ended,omitempty"`
	// Reload is set by Apply if the running process can take on this placement without a restart.
	Reload Reload `json:"reload,omitzero"`
	// Cause is what led to the copy's latest placement, update or restart. Apply sets it, and it is used only in events.
	Cause Cause `json:"cause,omitzero"`
}

// RunEnd says how the only run of a copy has ended; see intent.App.RunsOnce.
type RunEnd struct {
	Done bool   `json:"done,omitempty"` // the copy has exited with 0
	Why  string `json:"why,omitempty"`
}

// Key names the copy that p places.
func (p Placement) Key() topology.CopyKey { return topology.CopyKey{App: p.App, N: p.N} }

// Host is a host that is enrolled in the mesh.
type Host struct {
	Name     string         `json:"name"`
	ID       string         `json:"id"`
	Enrolled uint64         `json:"enrolled"`
	Drain    topology.Drain `json:"drain"`
	// Worker marks a host with limited trust, which only runs its own copies. The flag never changes while the host is
	// enrolled.
	Worker bool `json:"worker,omitempty"`
	// DrainChain lists the rules whose actions led to the drain. It is used only in events.
	DrainChain string `json:"drain_chain,omitempty"`
	// Removing marks a host that is being decommissioned. Once drained, it deletes all files
	// of copies.
	Removing bool `json:"removing,omitempty"`
	// MayStop allows the drain to stop copies that no other host takes. They stay down until
	// the drain ends.
	MayStop bool `json:"may_stop,omitempty"`
	// Secrets lists the secret values that copies on the host have received. HadSecretKey is set once the host has run
	// a Raft server while secrets existed, and so could read all of them.
	Secrets      []SecretRef `json:"secrets,omitempty"`
	HadSecretKey bool        `json:"had_secret_key,omitempty"`
	// HadPairs is true if the host's ingress has ever received the private key of an automatically issued certificate. Those
	// keys are not tracked one by one in the Secrets field.
	HadPairs bool `json:"had_pairs,omitempty"`
	// Block is the number of the host's /24 subnet within copy_range, counted from 1, or 0 if it has none. LinkKey is the
	// host's public WireGuard key.
	Block   int    `json:"block,omitempty"`
	LinkKey string `json:"link_key,omitempty"`
	// Told points to the latest event about the host, such as the start of a drain. Later events cite it as their cause.
	// Scheduling does not use it.
	Told Ref `json:"told,omitzero"`
	// Labels is a saved record of the host's labels, or nil. It lets live programs see the labels of a
	// host that is down. It is updated only while some such program reads labels.
	Labels map[string]string `json:"labels,omitzero"`
	// Settings is the centrally declared agent configuration that this host was last sent, or nil.
	Settings *HostSettings `json:"settings,omitempty"`
}

// Trust holds the mesh's CA and its encryption keys. The CA key and the gossip key are exported unencrypted in one case
// only: into a file, at the request of an operator or of root on a voter.
type Trust struct {
	CACert    []byte `json:"ca_cert"`
	CAKey     []byte `json:"ca_key"`
	GossipKey []byte `json:"gossip_key"`

	Rotation GossipRotation `json:"rotation,omitzero"`
	// SecretKeys are the keys that wrap the data keys of secrets. They are set only in a snapshot file, never in a
	// voter's state.
	SecretKeys [][]byte `json:"secret_keys,omitempty"`
}

// MaxTried is the maximum number of hosts that a copy is moved away from because it keeps failing.
const MaxTried = 2

// IsLeavingAfterFailures reports whether a copy was taken off its host because it kept failing.
func (p Placement) IsLeavingAfterFailures() bool {
	return p.Leaving != "" && slices.Contains(p.Tried, p.Host)
}
