package topology

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// Assignment is a copy that a host should run: its placement with the
// specification of its version, and the name by which others reach the host.
type Assignment struct {
	Placement Placement  `json:"placement"`
	Spec      intent.App `json:"spec"` // of Placement.Version; Stop, Restart, Update as last applied
	// Created is App.Created. It distinguishes an app from a deleted app of the same name.
	Created uint64 `json:"created,omitempty"`
	// Data identifies the copy's data, if the app has volumes.
	Data Data `json:"data,omitzero"`
	// Checkpoint is the last recorded description of that data.
	Checkpoint Checkpoint `json:"checkpoint,omitzero"`
	Lineage    Lineage    `json:"lineage,omitempty"` // Home.Lineage
	// Borrowed lists the volumes of Spec whose files belong to another copy, by name.
	Borrowed []Borrowed `json:"borrowed,omitempty"`
	// Smoke, if not 0, asks the host to run the smoke checks of Spec against this
	// copy, once for each value, and to report how they ended.
	Smoke uint64 `json:"smoke,omitempty"`
	// Standby marks a copy that is not placed here, and that the host knows only for a one-off.
	Standby bool `json:"standby,omitempty"`
	// MayMigrate is App.MayMigrate, from LineageLevel on.
	MayMigrate bool `json:"may_migrate,omitempty"`
}

// HostAssignments is everything one host needs to know. Index is the host's own modified
// index: it moves only when this host's part changed.
type HostAssignments struct {
	MeshID      string       `json:"mesh_id"`
	Host        string       `json:"host"`
	Era         uint64       `json:"era"`
	Term        uint64       `json:"term"` // of the voter that served it
	Index       uint64       `json:"index"`
	Drain       Drain        `json:"drain"`
	Assignments []Assignment `json:"assignments"`
	Packages    []Package    `json:"packages,omitempty"` // of every kept version of the apps assigned here
	Leases      []HeldLease  `json:"leases,omitempty"`   // singleton and address leases of this host, by app; includes apps that were unassigned

	Senses   []intent.Sense  `json:"senses,omitempty"`   // user-defined senses, by name
	Reflexes []intent.Reflex `json:"reflexes,omitempty"` // outside of apps, by name; those of apps are in Assignments
	Stages   []RuleStage     `json:"stages,omitempty"`   // stages of both kinds of reflexes, by name

	Secrets []SecretRef `json:"secrets,omitempty"` // the values that Assignments and Targets name, sorted; the host fetches them

	SignaturesRequired bool        `json:"signatures_required,omitempty"` // Signing.Required
	Signatures         []Signature `json:"signatures,omitempty"`          // the signatures that admitted Packages

	ImageRootOff bool `json:"image_root_off,omitempty"` // Images.RootOff

	SelfCordonOff bool `json:"self_cordon_off,omitempty"` // see SetSelfCordon

	OneOffs []OneOffOrder `json:"one_offs,omitempty"` // by ID

	Transfers []TransferOrder `json:"transfers,omitempty"` // that the host takes part in, by app
	Mirrors   []MirrorOrder   `json:"mirrors,omitempty"`   // of which the host is the home or the holder
	Backups   []BackupOrder   `json:"backups,omitempty"`   // that the host makes as the home
	Targets   []TargetOrder   `json:"targets,omitempty"`   // that the host backs up to or restores from, by name

	Ingress *IngressOrder `json:"ingress,omitempty"` // set if the host is to run the ingress

	Level      uint   `json:"level,omitempty"`       // of the mesh, from AccessLevel on
	GossipStep uint64 `json:"gossip_step,omitempty"` // see GossipRotation; a host that is behind fetches the keys

	Maintenance *MaintenanceOrder `json:"maintenance,omitempty"` // set while it is this host's turn

	Settings *HostSettings `json:"settings,omitempty"`

	Removing bool        `json:"removing,omitempty"` // Host.Removing
	Revoked  []string    `json:"revoked,omitempty"`  // ids of hosts that are to be refused, sorted
	Gone     *Revocation `json:"gone,omitempty"`     // set if this host was removed: it must clean up and forget the mesh
}

// Slice is the former name of HostAssignments. It is public through agent.Seams.
type Slice = HostAssignments

// AssignmentsOf returns the assignments of a host. For a host that is not on the roster they are
// empty, with Index 0.
func (s *State) AssignmentsOf(host string) HostAssignments {
	share := hostShare{s, host}
	out := HostAssignments{MeshID: s.meshID, Host: host, Era: s.era, Drain: DrainNone}
	if e, ok := s.hosts.Get([]byte(host)); ok {
		out.Index, out.Drain, out.Removing, out.Revoked = e.assignmentsIndex, e.Drain, e.Removing, revokedIDs(s.revoked)
		out.Reflexes, out.Senses, out.Stages = reflexSpecs(s.reflexes), senseSpecs(s.senses), share.stages()
		out.Settings = e.Settings
	}
	m := s.Maintenance()
	if out.Maintenance = m.orderFor(host); m.Vacates(host) && out.Drain == DrainNone {
		out.Drain = DrainDraining // the host releases its addresses
	}
	if s.level >= AccessLevel {
		out.Level, out.GossipStep = s.level, s.trust.Rotation.Step
	}
	out.Leases, out.ImageRootOff, out.SelfCordonOff = share.leases(), s.images.RootOff, s.selfCordonOff
	for p := range prefixed(s.onHost, host) {
		app, _ := s.apps.Get([]byte(p.App))
		as := app.assignment(*p)
		as.Borrowed, as.MayMigrate = s.borrowed(as), s.level >= LineageLevel && app.MayMigrate(*p)
		out.Assignments = append(out.Assignments, as)
	}
	out.Packages, out.Transfers, out.Secrets = share.packages(), share.transfers(), AssignedSecrets(s, host)
	out.Mirrors, out.Targets, out.Ingress = share.mirrors(), share.targets(), share.ingress()
	out.Backups = share.backups()
	s.addOneOffs(&out)
	out.SignaturesRequired, out.Signatures = s.keyring.policy.Required, s.keyring.signaturesFor(out.Packages)
	return out
}

// AssignmentsIndex returns Era and Index of State.AssignmentsOf, at the cost of one lookup.
func AssignmentsIndex(s *State, host string) (era, index uint64) {
	if e, ok := s.hosts.Get([]byte(host)); ok {
		index = e.assignmentsIndex
	}
	return s.era, index
}

// Farewell returns the final assignments of a removed host. They are empty, have Gone set, and
// are newer than all earlier ones.
func (s *State) Farewell(id string) (HostAssignments, bool) {
	r, ok := s.Revoked(id)
	return HostAssignments{MeshID: s.meshID, Host: r.Name, Era: s.era, Index: r.Index, Drain: DrainDrained, Gone: &r}, ok
}

// hostShare selects the parts of a state that concern one host.
type hostShare struct {
	state *State
	host  string
}

// leases returns the leases of a host by app.
func (h hostShare) leases() (list []HeldLease) {
	for l := range radix.Values(h.state.leases) {
		if l.Host == h.host && !l.Over {
			list = append(list, HeldLease{App: l.App, Token: l.Token, Boot: l.Boot, Hold: l.Timers.Hold, Fence: l.Timers.Fence()})
		}
	}
	return list
}

// packages returns the packages of the apps that have copies on the host.
func (h hostShare) packages() []Package {
	var list []Package
	last := ""
	for p := range prefixed(h.state.onHost, h.host) {
		if p.App == last {
			continue // copies are ordered by app
		}
		last = p.App
		if app, ok := h.state.apps.Get([]byte(p.App)); ok {
			list = append(list, app.Packages()...)
		}
	}
	return list
}

// transfers lists the transfers that a host takes part in.
func (h hostShare) transfers() (list []TransferOrder) {
	for x := range radix.Values(h.state.transfers) {
		if x.Empty || x.From != h.host && x.To != h.host && x.Source.Holder.Host != h.host {
			continue
		}
		app, _ := h.state.apps.Get([]byte(x.App))
		o := TransferOrder{App: x.App, Transfer: x.Transfer, Spec: app.assigned(app.Version), Created: app.Created}
		if home, _ := app.Home(x.N); (h.state.groups[x.App] != nil || x.Unplaced) && x.From == h.host {
			o.Data, o.Checkpoint = home.Data, home.Checkpoint
		}
		reader, _ := h.state.App(x.Source.Dump)
		if b, _ := reader.Spec.Backup(); b.Dump != nil {
			o.Load = b.Dump.Restore
		}
		list = append(list, o)
	}
	return list
}

// targets returns the backup targets that a host uses.
func (h hostShare) targets() (list []TargetOrder) {
	if h.state.targets.Len() == 0 {
		return nil
	}
	used := map[string]bool{}
	host, _ := h.state.Host(h.host)
	for o := range prefixed(h.state.mirrors.tree, h.host) {
		used[o.Backup.To] = used[o.Backup.To] || o.Holder.Host == h.host && !host.Worker // it may hold a mirror that has just got a backup
	}
	for _, o := range h.backups() {
		used[o.Backup.To] = true
	}
	for x := range radix.Values(h.state.transfers) {
		used[x.Source.Target] = used[x.Source.Target] || x.To == h.host
	}
	for t := range radix.Values(h.state.targets) {
		if used[t.Spec.Name] {
			o, _ := h.state.targetOrder(t.Spec.Name)
			list = append(list, o)
		}
	}
	return list
}

// Target returns a backup target that the host uses.
func (s HostAssignments) Target(name string) (TargetOrder, bool) {
	for _, o := range s.Targets {
		if o.Spec.Name == name {
			return o, true
		}
	}
	return TargetOrder{}, false
}

// stages returns the stages of the mesh's reflexes, and of the reflexes of the host's apps.
func (h hostShare) stages() (list []RuleStage) {
	for st := range radix.Values(h.state.stages) {
		if app, _, of := strings.Cut(st.Rule, "/"); of && !h.hasApp(app) {
			continue
		}
		one := RuleStage{Rule: st.Rule, Begun: st.Begun, InForce: st.InForce(h.host), Why: st.String()}
		if !one.InForce {
			one.Former = st.Former
		}
		list = append(list, one)
	}
	return list
}

func (h hostShare) hasApp(app string) bool {
	for p := range prefixed(h.state.onHost, h.host) {
		if p.App == app {
			return true
		}
	}
	return false
}

// assignment returns the host's view of a placement, without the fields that only the leader
// uses.
func (a App) assignment(p Placement) Assignment {
	p.Surge, p.Relief, p.Tried, p.Evicted, p.EvictedChain, p.EvictedBy, p.Goal = false, nil, nil, "", "", "", ""
	as := Assignment{Placement: p, Spec: a.assigned(p.Version), Created: a.Created}
	if h, ok := a.Home(p.N); ok {
		as.Data, as.Checkpoint, as.Lineage = h.Data, h.Checkpoint, h.Lineage
	}
	if a.Rollout.RunsSmoke(p.N) {
		as.Smoke = a.Rollout.SmokeID
	}
	return as
}

// assigned returns the specification that a host gets for a version. Versioned fields come
// from that version; the others, such as the stop rule, are as last applied. Place and count
// are cleared, so that scaling changes no other host's assignments. A count of 1 is kept,
// because a host must know that it has the only copy.
func (a App) assigned(version string) intent.App {
	spec := a.specAt(version)
	spec.Place = intent.Place{}
	if spec.Count != nil && *spec.Count != 1 {
		spec.Count = nil
	}
	return spec
}

// specAt returns the specification with the fields that belong to a version as that version has them.
func (a App) specAt(version string) intent.App {
	made := a.Versions[version]
	spec := a.Spec.WithVolumesOf(made).WithPortsOf(made)
	spec.Run, spec.Resources, spec.Checks, spec.Secrets = made.Run, made.Resources, made.Checks, made.Secrets
	spec.Files, spec.Mounts, spec.Restart.On = made.Files, made.Mounts, made.Restart.On
	return spec
}
