package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Preview is the simulated result of a WhatIf.
type Preview struct {
	Changes []intent.Change `json:"changes"`
	// Refused lists the apps in Put that the signing policy or image_root does not admit. One such
	// app makes the whole apply fail. The rest of the preview assumes that all are admitted.
	Refused []Refusal `json:"refused,omitempty"`
	// Staged names the self-healing rules that would be rolled out gradually, starting on one host. The names have the
	// format of RuleKey.
	Staged []string `json:"staged,omitempty"`
	Rest
	Held string `json:"held,omitempty"` // why the copies of lost hosts would not be moved; see IfRemoved
	// IfRemoved is a second prediction, which assumes that an operator removes the lost hosts from the mesh. It is set only
	// if automatic failover would not happen, for example because too many hosts are lost at once.
	IfRemoved *Rest `json:"if_removed,omitempty"`
	// Singletons lists the singleton apps, each with its worst-case downtime after losing its host.
	Singletons []Failover `json:"singletons,omitempty"`
	// Frozen is set if a freeze holds back some of the change. The other fields, except Stops, show the mesh before the thaw.
	Frozen *Frozen `json:"frozen,omitempty"`
	// GateWaitMS is set while the failure gate is shut, and would open by itself. The copies of lost hosts move only after
	// that time.
	GateWaitMS int64 `json:"gate_wait_ms,omitempty"`
	// Recoveries holds, by copy, the ways to start the copies whose data is on a lost host.
	Recoveries map[string]Recovery `json:"recoveries,omitempty"`
	// RecoverOn has, by copy, the host that Recoveries names for it. A copy that no host takes has no entry.
	RecoverOn map[string]string `json:"recover_on,omitempty"`
	// Data is the stored data of the removed apps, as far as hosts reported it.
	Data []AppData `json:"data,omitempty"`
	// Left warns of large amounts of data that would be left behind or dropped.
	Left []AppData `json:"left,omitempty"`
	// Parted lists the volumes whose files apps would no longer see. The apply then needs the user's consent.
	Parted []PartedVolume `json:"parted,omitempty"`
	// Hidden lists the new volumes that would start empty over files of hosts. Warnings has a line for each.
	Hidden []HiddenFiles `json:"hidden,omitempty"`
	// Groups lists the groups of apps that must share a host. It includes only groups with several members, at least one of
	// which is being applied.
	Groups [][]string `json:"groups,omitempty"`
	// Packages lists the files that differ in changed packages. The client fills it in if it can read both the old and
	// the new package.
	Packages []PackageChange `json:"packages,omitempty"`
	// Ready gives the number of copies that stay ready during the update, for each app that may need a quorum.
	Ready []ReadyLeft `json:"ready,omitempty"`
	// Risks lists the risks of the apply. It would be refused for those that have Refused set.
	Risks []Risk `json:"risks,omitempty"`
	// Warnings are the texts of Risks, and notes on the plan itself, one line each.
	Warnings []string  `json:"warnings,omitempty"`
	Err      *Rejected `json:"-"` // set if the declarations, or a host to lose or drain, would be rejected
}

// SetRisks replaces the risks of the preview, and their texts among its warnings.
func (p *Preview) SetRisks(risks []Risk) {
	p.Warnings = slices.DeleteFunc(p.Warnings, func(line string) bool {
		return slices.ContainsFunc(p.Risks, func(r Risk) bool { return r.Text == line })
	})
	var texts []string
	for _, r := range risks {
		texts = append(texts, r.Text)
	}
	p.Risks, p.Warnings = risks, append(texts, p.Warnings...)
}

// ReadyLeft says how many of an app's copies stay available at the worst moment of an update. Temporary extra copies are not
// counted.
type ReadyLeft struct {
	App      string `json:"app"`
	Left     int    `json:"left"`
	Want     int    `json:"want"`
	Away     int    `json:"away,omitempty"` // copies that are stopped, or have no working host
	MinReady int    `json:"min_ready,omitempty"`
	Waits    bool   `json:"waits,omitempty"` // whether the update must wait because of update.min_ready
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
	Field string       `json:"field,omitempty"` // path of the file or volume field that names the package; empty for run.artifact
	Files []FileChange `json:"files"`           // by path
	More  int          `json:"more,omitempty"`  // further files that differ
}

// FileChange is a file or link that differs between two packages.
type FileChange struct {
	Op    string   `json:"op"`              // intent.OpAdd, OpChange or OpRemove
	Path  string   `json:"path"`            // "." for a source that is a single file
	Note  string   `json:"note,omitempty"`  // the file's new mode, or why no diff is shown
	Lines []string `json:"lines,omitempty"` // lines of a unified diff; set only for the source of a file or volume
}

// PartedVolume describes a volume whose files an app would no longer see at their path after a change. The files stay
// on their hosts.
type PartedVolume struct {
	App       string `json:"app"`
	Volume    string `json:"volume"`
	Path      string `json:"path,omitempty"`       // the path at which the files would disappear; empty for STATE_DIR
	CoveredBy string `json:"covered_by,omitempty"` // another volume that would be mounted over Path
	MovedTo   string `json:"moved_to,omitempty"`   // where the volume would be mounted instead, after a rollback or restore
	// Copy names the copy whose volume would become unreachable, if that is not copy 0. For example, a job runs only as copy
	// 0, so turning an app into a job cuts off the other copies' data.
	Copy string `json:"copy,omitempty"`
	From string `json:"from,omitempty"` // another app or copy whose volume the change would mount in place of this one
}

// DescribeHiddenFiles returns a sentence about the files that the app would no longer see.
func (p PartedVolume) DescribeHiddenFiles() string {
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

// String explains which files the app would stop seeing. If the cause is a removed volume, it also shows the declaration
// that would keep it.
func (p PartedVolume) String() string {
	switch {
	case p.CoveredBy != "" || p.MovedTo != "" || p.Copy != "" || p.From != "":
		return p.DescribeHiddenFiles()
	case p.Path == "":
		return fmt.Sprintf("%s; keep volume %q {} in the app", p.DescribeHiddenFiles(), p.Volume)
	}
	return fmt.Sprintf("%s; keep volume %q { path = %q } in the app", p.DescribeHiddenFiles(), p.Volume, p.Path)
}

// AppData is the data that an app's copies have stored on one host.
type AppData struct {
	App   string `json:"app"`
	Host  string `json:"host"`
	Bytes int64  `json:"bytes"`          // -1: not known
	More  bool   `json:"more,omitempty"` // whether Bytes is only a lower bound, because not all data was measured
	// Kept is the directory in which the host keeps the data of a removed app, and Until is when the host deletes it. Kept
	// is empty if the host's agent is of an earlier release, which deletes the data at once.
	Kept  string    `json:"kept,omitempty"`
	Until time.Time `json:"until,omitzero"`
	// Volume is true if the app has volumes. Volume data is never deleted right away. An empty Kept field then only means
	// that the host has not reported the directory yet.
	Volume bool `json:"volume,omitempty"`
	// Scratch is set if the data consists of files that a container wrote outside of its volumes. It names the directory
	// that has most of them.
	Scratch string `json:"scratch,omitempty"`
	// File is set if the data is a writable file of the app that a copy has changed. It is the file's key in
	// intent.App.Files.
	File string `json:"file,omitempty"`
}

// MovesWithCopy reports whether a planned move takes the data along. Only the files outside of an image's volumes stay behind.
func (d AppData) MovesWithCopy() bool { return d.Scratch == "" }

// Rest describes the state in which a simulated mesh settles, compared with the current state.
type Rest struct {
	Moves    []Move     `json:"moves"`
	Unplaced []Unplaced `json:"unplaced"`
	Placed   []Placed   `json:"placed"` // copies that would be newly assigned to a host
	Ended    []Placed   `json:"ended"`  // copies that have a host now and would be removed
	Down     []Down     `json:"down"`   // copies that stay placed on a host that cannot run them
	// Stops lists the copies on draining hosts that no other host takes. They are down while
	// the host is drained.
	Stops    []Down     `json:"stops,omitempty"`
	Capacity []Capacity `json:"capacity"` // one entry for each host of the mesh, up or down, sorted by name
	// Converged is false if the simulation had not finished after Steps decisions. The other
	// fields then show its progress so far.
	Converged bool `json:"converged"`
	Steps     int  `json:"steps"`
	// Paced is false if the mesh is too large to simulate updates at their declared pace. Copies that compete for
	// capacity may then be placed differently in reality.
	Paced bool `json:"paced"`
}

// Refusal describes an app that the signing policy or the image policy rejects.
type Refusal struct {
	App     string `json:"app"`
	Package string `json:"package"` // digest of the rejected package; empty if the image_root setting is the reason
	Reason  string `json:"reason"`
}

// Placed is an entry of a preview: a copy that would start or end, and the host on which that would happen.
type Placed struct {
	Copy CopyKey `json:"copy"`
	Host string  `json:"host"`
}

// Down describes a copy that would not run, with its host and the reason.
type Down struct {
	Copy   CopyKey `json:"copy"`
	Host   string  `json:"host"`
	Reason string  `json:"reason"`
	// PerHost is set in Rest.Stops for the copy of a per-host app, which belongs to its host.
	PerHost bool `json:"per_host,omitempty"`
}

// Capacity holds a host's total and free resources. A host that takes no copies has nothing
// free. Ports counts dynamic ports.
type Capacity struct {
	Host       string  `json:"host"`
	State      string  `json:"state"`  // one of the Capacity… states
	Before     int     `json:"before"` // number of copies on the host now
	Copies     int     `json:"copies"` // number of copies on the host after the simulated change
	CPU        float64 `json:"cpu"`    // cores
	CPUFree    float64 `json:"cpu_free"`
	Memory     int64   `json:"memory"` // bytes
	MemoryFree int64   `json:"memory_free"`
	Ports      int     `json:"ports"`
	PortsFree  int     `json:"ports_free"`
}

// Failover gives the longest downtime of a singleton after the loss of its host, as it follows from the lease timers.
// The wait cannot be shortened, because the lost host may still be running the copy.
type Failover struct {
	App string `json:"app"`
	// WindowMS is the longest time from the loss of the host until another host gets the lease. LeaderMS is added if
	// the leader is lost at the same time.
	WindowMS int64 `json:"window_ms"`
	LeaderMS int64 `json:"leader_ms"`
	// HoldMS is the longest time that a copy runs while cut off from the leader. It includes
	// FenceMS, the time between the stop signal and the kill.
	HoldMS  int64 `json:"hold_ms"`
	FenceMS int64 `json:"fence_ms"`
	// WaitsForData is set if the copy waits for the host that has its volumes. WindowMS does not limit that wait.
	WaitsForData bool `json:"waits_for_data,omitempty"`
	// MirrorAfterMS, if set, is how long the copy waits for its host before it starts from its mirror.
	MirrorAfterMS int64 `json:"mirror_after_ms,omitempty"`
}

// HiddenFiles describes a new volume whose path has files on some hosts. The app would start without them.
type HiddenFiles struct {
	App    string   `json:"app"`
	Volume string   `json:"volume"`
	Path   string   `json:"path"`
	Hosts  []string `json:"hosts"`
}

// String returns the warning, with its remedy.
func (h HiddenFiles) String() string {
	hosts := strings.Join(h.Hosts[:min(len(h.Hosts), 3)], ", ")
	return h.App + ": volume " + h.Volume + " starts empty, and hides the files in " + strconv.Quote(h.Path) + " on " + hosts +
		"; to bring them in, stop their program, and run apply --copy-data on that host"
}
