package topology

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// WhatIf is the input of a preview: intents to declare (nil: none), hosts to lose and hosts to
// drain, all at once.
type WhatIf struct {
	Put   *PutIntents
	Lose  []string
	Drain []string
	// PutLast applies Put only when the mesh has come to rest without the hosts, as a reaction to that.
	PutLast bool
	// Voters are the hosts that vote now; nil: not known, and taken to be enough.
	Voters []string
}

// Preview is the simulated result of a WhatIf.
type Preview struct {
	Changes []intent.Change `json:"changes"`
	// Refused lists the apps in Put that the signing policy or image_root does not admit. One such
	// app makes the whole apply fail. The rest of the preview assumes that all are admitted.
	Refused []Refusal `json:"refused,omitempty"`
	// Staged are the reflexes, by RuleKey, that would be in force on one host first.
	Staged []string `json:"staged,omitempty"`
	Rest
	Held string `json:"held,omitempty"` // why lost hosts keep their copies; see IfRemoved
	// IfRemoved is the result if an operator removed the hosts in Lose. It is set when the
	// mesh would not move their copies by itself, as when the failure gate shuts.
	IfRemoved *Rest `json:"if_removed,omitempty"`
	// Singletons is how long each singleton may be down when its host is lost.
	Singletons []Failover `json:"singletons,omitempty"`
	// RecoverOn names, by copy, a host that would take a copy whose home is lost, from its mirror. If
	// none would, it names the holder.
	RecoverOn map[string]string `json:"recover_on,omitempty"`
	// Data is the stored data of the removed apps, as far as hosts reported it.
	Data []AppData `json:"data,omitempty"`
	// Left lists large data that moving copies leave behind because their apps have no volume.
	Left []AppData `json:"left,omitempty"`
	// Parted lists the volumes whose files apps would no longer see. An apply then needs consent.
	Parted []PartedVolume `json:"parted,omitempty"`
	// Groups lists the apps of each group with several members that has an app in Put.
	Groups [][]string `json:"groups,omitempty"`
	// Packages compares the files of changed packages. The client adds it where it can read both.
	Packages []PackageChange `json:"packages,omitempty"`
	// Ready says how many copies stay ready in the updates of apps that may need a quorum.
	Ready []ReadyLeft `json:"ready,omitempty"`
	// Warnings are likely mistakes in the declarations, one line each.
	Warnings []string  `json:"warnings,omitempty"`
	Err      *Rejected `json:"-"` // Put, or a host to lose or drain, would be refused
}

// ReadyLeft is the fewest ready copies of an app during an update, without surge copies.
type ReadyLeft struct {
	App      string `json:"app"`
	Left     int    `json:"left"`
	Want     int    `json:"want"`
	Away     int    `json:"away,omitempty"` // copies that are stopped, or have no working host
	MinReady int    `json:"min_ready,omitempty"`
	Waits    bool   `json:"waits,omitempty"` // update.min_ready holds the update
}

func (r ReadyLeft) String() string {
	text := fmt.Sprintf("%s: %d of %d copies stay ready", r.App, r.Left, r.Want)
	switch {
	case r.Waits:
		return fmt.Sprintf("%s: the update waits until more than update.min_ready = %d are", text, r.MinReady)
	case r.MinReady == 0:
		return fmt.Sprintf("%s during the update, with %d down already; update.min_ready can make it wait", text, r.Away)
	}
	return text + " during the update"
}

// PackageChange lists the files in which the new package of an app differs from the present one.
type PackageChange struct {
	App   string       `json:"app"`
	Field string       `json:"field,omitempty"` // the source of a file or a volume, as in intent.FieldChange; empty: run.artifact
	Files []FileChange `json:"files"`           // by path
	More  int          `json:"more,omitempty"`  // further files that differ
}

// FileChange is a file or link that differs between two packages.
type FileChange struct {
	Op    string   `json:"op"`              // intent.OpAdd, OpChange or OpRemove
	Path  string   `json:"path"`            // "." for a source that is a single file
	Note  string   `json:"note,omitempty"`  // a new mode, or why there are no lines
	Lines []string `json:"lines,omitempty"` // of a unified diff, for a source
}

// PartedVolume is a volume with files that a path would no longer show after a change. The files
// stay on their hosts.
type PartedVolume struct {
	App       string `json:"app"`
	Volume    string `json:"volume"`
	Path      string `json:"path,omitempty"`       // that no longer shows the files; empty: STATE_DIR
	CoveredBy string `json:"covered_by,omitempty"` // the volume that takes Path
	MovedTo   string `json:"moved_to,omitempty"`   // the path that shows the files after a rollback or restore
	Copy      string `json:"copy,omitempty"`       // the copy that has the files, if the app becomes a job with another number
	From      string `json:"from,omitempty"`       // the app or copy whose files Path shows instead
}

// Loss describes what the app would no longer see.
func (p PartedVolume) Loss() string {
	switch {
	case p.CoveredBy != "":
		return fmt.Sprintf("app %s: volume %q would cover %s, and hide the files that volume %q has there", p.App, p.CoveredBy, p.Path, p.Volume)
	case p.MovedTo != "":
		return fmt.Sprintf("app %s would see its files in %s, and no longer in %s", p.App, p.MovedTo, p.Path)
	case p.From != "":
		return fmt.Sprintf("%s would see the files of %s in %s, and no longer its own", cmp.Or(p.Copy, "app "+p.App), p.From, p.Path)
	case p.Copy != "":
		return fmt.Sprintf("app %s would no longer see the files that %s has in volume %q, because a job runs as copy 0", p.App, p.Copy, p.Volume)
	case p.Path == "":
		return fmt.Sprintf("app %s would no longer stay with its files in STATE_DIR", p.App)
	}
	return fmt.Sprintf("app %s would no longer see its files in %s", p.App, p.Path)
}

// String is Loss, with the block that a declaration needs to keep a removed volume.
func (p PartedVolume) String() string {
	switch {
	case p.CoveredBy != "" || p.MovedTo != "" || p.Copy != "" || p.From != "":
		return p.Loss()
	case p.Path == "":
		return fmt.Sprintf("%s; keep volume %q {} in the app", p.Loss(), p.Volume)
	}
	return fmt.Sprintf("%s; keep volume %q { path = %q } in the app", p.Loss(), p.Volume, p.Path)
}

// AppData is the data that an app's copies have stored on one host.
type AppData struct {
	App   string `json:"app"`
	Host  string `json:"host"`
	Bytes int64  `json:"bytes"`          // -1: not known
	More  bool   `json:"more,omitempty"` // there is more; not all was measured
	// Kept is the directory of the host where the data stays until Until when the app is
	// removed. Empty: the agent there is of an earlier release and deletes it at once.
	Kept  string    `json:"kept,omitempty"`
	Until time.Time `json:"until,omitzero"`
	// Volume is set if the app has volumes. Their data is always kept; Kept is empty only
	// until the host has reported the data.
	Volume bool `json:"volume,omitempty"`
	// Scratch is set for the scratch files of an image. It is the directory with most of them.
	Scratch string `json:"scratch,omitempty"`
	// File is set for a writable file of the app that a copy has changed. It is the key in intent.App.Files.
	File string `json:"file,omitempty"`
}

// Rest is the final state of a simulation, compared with the current state.
type Rest struct {
	Moves    []Move     `json:"moves"`
	Unplaced []Unplaced `json:"unplaced"`
	Placed   []Placed   `json:"placed"` // copies that have no host now and get one
	Ended    []Placed   `json:"ended"`  // copies that have a host now and would be removed
	Down     []Down     `json:"down"`   // copies that stay where nothing can run
	// Stops lists the copies on draining hosts that no other host takes. They are down while
	// the host is drained.
	Stops    []Down     `json:"stops,omitempty"`
	Capacity []Capacity `json:"capacity"` // every host of the roster, by name
	// Converged is false if the simulation had not finished after Steps decisions. The other
	// fields then show its progress so far.
	Converged bool `json:"converged"`
	Steps     int  `json:"steps"`
	// Paced is false if the mesh is too large to simulate updates at their declared pace.
	// Copies that compete for room may then be placed differently in reality.
	Paced bool `json:"paced"`
}

// Refusal is an app whose package is not admitted.
type Refusal struct {
	App     string `json:"app"`
	Package string `json:"package"` // its digest; empty if the reason is image_root
	Reason  string `json:"reason"`
}

// Placed is a copy with its host.
type Placed struct {
	Copy CopyKey `json:"copy"`
	Host string  `json:"host"`
}

// Down is a copy that stays on a lost host, and why.
type Down struct {
	Copy   CopyKey `json:"copy"`
	Host   string  `json:"host"`
	Reason string  `json:"reason"`
}

// Capacity holds a host's total and free resources. A host that takes no copies has nothing
// free. Ports counts dynamic ports.
type Capacity struct {
	Host       string  `json:"host"`
	State      string  `json:"state"`  // one of the Capacity… states
	Before     int     `json:"before"` // copies placed on it now
	Copies     int     `json:"copies"` // copies placed on it then
	CPU        float64 `json:"cpu"`    // cores
	CPUFree    float64 `json:"cpu_free"`
	Memory     int64   `json:"memory"` // bytes
	MemoryFree int64   `json:"memory_free"`
	Ports      int     `json:"ports"`
	PortsFree  int     `json:"ports_free"`
}

// The states of a host in a preview.
const (
	CapacityUp     = "up"
	CapacityLost   = "lost"   // dead by gossip, or supposed to be
	CapacitySilent = "silent" // alive by gossip, but the leader does not hear from it
	CapacityDrain  = "drain"  // draining or drained
)

// Changes returns the differences between put and the declared intents.
func Changes(s *State, put PutIntents) []intent.Change {
	named := map[string]bool{}
	for _, key := range KeysOf(put.Intents) {
		named[key] = true
	}
	old := s.declared(func(d declaration) bool {
		if d.kind == intent.ChangeApp {
			return named[d.name] || put.Prunes(d.set, d.name)
		}
		return named[KeyOf(d.kind, d.name)] || put.Prune && put.Set != "" && d.set == put.Set
	})
	return append(intent.Diff(old, put.Intents), secretChanges(s, put)...)
}

// Refusals returns the apps of an apply that the policies would reject, in declared
// order.
func (s *State) Refusals(put PutIntents) (list []Refusal) {
	for _, spec := range put.Intents.Apps {
		if why := s.images.Forbidden(spec.Run); why != "" {
			list = append(list, Refusal{App: spec.Name, Reason: why})
		} else if refused := s.keyring.unsigned(spec); refused != nil && s.needsAdmission(spec) {
			list = append(list, refused...)
		}
	}
	return list
}

// Failover is how long a singleton may be down when its host is lost, by the
// settings. Nothing shortens it: until then its host may still run it.
type Failover struct {
	App string `json:"app"`
	// WindowMS is the longest from the loss of the host to the grant elsewhere;
	// LeaderMS is added if the leader is lost at the same time.
	WindowMS int64 `json:"window_ms"`
	LeaderMS int64 `json:"leader_ms"`
	// HoldMS is the longest time that a copy runs while cut off from the leader. It includes
	// FenceMS, the time between the stop signal and the kill.
	HoldMS  int64 `json:"hold_ms"`
	FenceMS int64 `json:"fence_ms"`
	// WaitsForData is set if the copy waits for the host with its volumes. No window bounds that.
	WaitsForData bool `json:"waits_for_data,omitempty"`
	// MirrorAfterMS is set if the copy ends that wait after this time, and starts from its mirror.
	MirrorAfterMS int64 `json:"mirror_after_ms,omitempty"`
}

// WithoutPolicies returns the state without required signatures, image_root=off and reflex stages.
// None of them moves a copy. The result is for previews, and is never stored.
func (s *State) WithoutPolicies() *State {
	open := *s
	open.keyring.policy.Required, open.images.RootOff = false, false
	open.stages, open.reflexStage = New().stages, ReflexStage{Off: true}
	return &open
}

// Unpaced returns the state with every app free to update all its copies at once. The result is
// for previews, and is never stored.
func (s *State) Unpaced() *State {
	unpaced := *s
	for e := range radix.Values(s.apps) {
		next := *e
		next.Spec.Update.Parallel = max(e.Spec.Copies(), s.hosts.Len(), 1)
		unpaced.apps = insert(unpaced.apps, e.Spec.Name, &next)
	}
	return &unpaced
}
