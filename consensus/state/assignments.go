package state

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// Assignment is a copy that a host should run: its placement, the specification of its version, and its data.
type Assignment struct {
	Placement Placement  `json:"placement"`
	Spec      intent.App `json:"spec"` // spec of Placement.Version, with the app's latest Stop, Restart and Update
	// Created is App.Created. It distinguishes an app from a deleted app of the same name.
	Created uint64 `json:"created,omitempty"`
	// Data identifies the copy's data, if the app has volumes.
	Data Data `json:"data,omitzero"`
	// Checkpoint is the last recorded marker of the copy's data. The host uses it to check that the directory on its disk is
	// still the expected one.
	Checkpoint Checkpoint       `json:"checkpoint,omitzero"`
	Lineage    topology.Lineage `json:"lineage,omitempty"` // identity and history of the copy's data, from Home.Lineage
	// Began says why this copy started with empty volumes. Only apps with peers = true use it. Read it through the
	// EmptyCause method, which supplies the default.
	Began EmptyCause `json:"began,omitempty"`
	// Borrowed lists the volumes of Spec whose files are in another copy's directory, sorted by name.
	Borrowed []Borrowed `json:"borrowed,omitempty"`
	// Smoke, if not 0, identifies a run of the smoke checks of Spec. The host runs them against this copy once for each
	// new value, and reports the outcome.
	Smoke uint64 `json:"smoke,omitempty"`
	// Surge is set for a copy beyond the count. Its directory is set aside when its placement ends. It is always false
	// below WriterLevel.
	Surge bool `json:"surge,omitempty"`
	// Standby is set if the host must not start this copy. The assignment then only provides the environment for a one-off
	// command.
	Standby bool `json:"standby,omitempty"`
	// MayMigrate is set if the copy's first start may migrate data; see App.MayRunDataMigration. Only agents before
	// WriterLevel read it, and then spare that start. It is always false below mesh level LineageLevel.
	MayMigrate bool `json:"may_migrate,omitempty"`
	// StoppedBy names the reflex that is the only reason for Placement.Stopped. The host may then start the copy at a user's
	// request.
	StoppedBy string `json:"stopped_by,omitempty"`
	// Guard is zero below mesh level WriterLevel.
	Guard DataGuard `json:"guard,omitzero"`
	// PortClients has intent.App.PortClients for each port at which the host must restrict the clients.
	PortClients map[string][]intent.Clients `json:"port_clients,omitempty"`
}

// HostAssignments is the part of the state that one host needs. Index is the log index at which that part last changed.
type HostAssignments struct {
	MeshID      string         `json:"mesh_id"`
	Host        string         `json:"host"`
	Era         uint64         `json:"era"`
	Term        uint64         `json:"term"` // Raft term of the voter that sent the assignments
	Index       uint64         `json:"index"`
	Drain       topology.Drain `json:"drain"`
	Assignments []Assignment   `json:"assignments"`
	Packages    []Package      `json:"packages,omitempty"` // packages of every kept version of the apps assigned to this host
	// Leases lists the host's leases on singletons and floating IPs, sorted by name. A lease can outlast the assignment of
	// its app.
	Leases []HeldLease `json:"leases,omitempty"`

	Senses   []intent.Sense  `json:"senses,omitempty"`   // user-defined senses that reflex rules can read, sorted by name
	Reflexes []intent.Reflex `json:"reflexes,omitempty"` // reflexes declared outside of apps, by name; an app's own are in its Assignment
	// Stages says which version of a reflex rule this host must use while the rule is rolled out in stages. It is sorted by
	// rule name.
	Stages []RuleStage `json:"stages,omitempty"`
	// NewerRules is set only on the wire and on disk; see HideNewerRules.
	NewerRules *NewerRules `json:"newer_rules,omitempty"`

	Secrets []SecretRef `json:"secrets,omitempty"` // secret values that the host must fetch for Assignments and Targets, sorted

	SignaturesRequired bool        `json:"signatures_required,omitempty"` // whether the mesh requires signed packages
	Signatures         []Signature `json:"signatures,omitempty"`          // signatures of the packages listed in Packages

	ImageRootOff bool `json:"image_root_off,omitempty"` // whether containers are forbidden to run as root

	SelfCordonOff bool `json:"self_cordon_off,omitempty"` // whether hosts are forbidden to cordon themselves

	PrivateRanges string `json:"private_ranges,omitempty"` // the setting private_ranges; see PrivateRangesWith

	OneOffs []OneOffOrder `json:"one_offs,omitempty"` // one-off commands that the host is to run, sorted by ID
	Proofs  []ProofOrder  `json:"proofs,omitempty"`   // proofs of backups that the host is to run, sorted by ID
	Loads   []LoadOrder   `json:"loads,omitempty"`    // dumps that the host is to load into its copies, sorted by ID

	Transfers []TransferOrder `json:"transfers,omitempty"` // data transfers that the host takes part in, sorted by app
	Mirrors   []MirrorOrder   `json:"mirrors,omitempty"`   // mirrors that the host sends from its own copies or keeps for other hosts
	Backups   []BackupOrder   `json:"backups,omitempty"`   // backups that the host makes of its own copies
	Targets   []TargetOrder   `json:"targets,omitempty"`   // backup targets that the host writes to or restores from, sorted by name

	Ingress *IngressOrder `json:"ingress,omitempty"` // set if the host is to run the ingress

	Level      uint   `json:"level,omitempty"`       // the mesh level; 0 while it is below AccessLevel
	GossipStep uint64 `json:"gossip_step,omitempty"` // current step of the gossip key rotation; a host that is behind fetches the keys

	Maintenance *MaintenanceOrder `json:"maintenance,omitempty"` // set while this host is being rebooted or upgraded

	Settings *HostSettings `json:"settings,omitempty"`

	Removing bool        `json:"removing,omitempty"` // whether the host is being drained in order to be removed
	Revoked  []string    `json:"revoked,omitempty"`  // ids of hosts that are to be refused, sorted
	Gone     *Revocation `json:"gone,omitempty"`     // set if this host was removed: it must clean up and forget the mesh
}

// AssignmentsOf returns the assignments of a host. For a host that is not enrolled they are empty, with Index 0.
func (s *State) AssignmentsOf(host string) HostAssignments {
	builder := hostAssignmentBuilder{s, host}
	out := HostAssignments{MeshID: s.meshID, Host: host, Era: s.era, Drain: topology.DrainNone}
	if e, ok := s.hosts.Get([]byte(host)); ok {
		out.Index, out.Drain, out.Removing, out.Revoked = e.assignmentsIndex, e.Drain, e.Removing, revokedIDs(s.revoked)
		out.Reflexes, out.Senses, out.Stages = reflexSpecs(s.reflexes), senseSpecs(s.senses), builder.rulesBeingRolledOut()
		out.Settings = e.Settings
	}

	m := s.Maintenance()
	if out.Maintenance = m.instructionsFor(host); m.Vacates(host) && out.Drain == topology.DrainNone {
		out.Drain = topology.DrainDraining // the host releases its addresses
	}
	if s.level >= AccessLevel {
		out.Level, out.GossipStep = s.level, s.trust.Rotation.Step
	}
	out.Leases, out.ImageRootOff, out.SelfCordonOff = builder.heldLeases(), s.images.RootOff, s.selfCordonOff
	out.PrivateRanges = s.network.Private

	for p := range entriesOfAppOrHost(s.copiesByHost, host) {
		app, _ := s.apps.Get([]byte(p.App))
		assignment := app.assignmentFor(*p)
		assignment.Borrowed, assignment.MayMigrate = s.volumesOwnedByOtherCopies(assignment), s.level >= LineageLevel && app.MayRunDataMigration(*p)
		assignment.Surge, assignment.StoppedBy = p.Surge && s.level >= WriterLevel, s.ruleStopForHost(app.App, *p)
		if s.level >= WriterLevel {
			assignment.Guard, assignment.PortClients = app.dataGuardFor(p.Version), app.portClientsFor(assignment.Spec)
		}
		out.Assignments = append(out.Assignments, assignment)
	}

	out.Packages, out.Transfers, out.Secrets = builder.neededPackages(), builder.assignedDataTransfers(), AssignedSecrets(s, host)
	out.Mirrors, out.Targets, out.Ingress = builder.assignedMirrors(), builder.backupTargetsInUse(), builder.ingressConfig()
	out.Backups = builder.assignedBackups()
	s.addOneOffs(&out)
	out.SignaturesRequired, out.Signatures = s.keyring.policy.Required, s.keyring.signaturesFor(out.Packages)
	return out
}

// AssignmentsIndex returns the version of a host's assignments without building them. Compare era first, which rises with
// each restore from a backup, and then the log index.
func AssignmentsIndex(s *State, host string) (era, index uint64) {
	if e, ok := s.hosts.Get([]byte(host)); ok {
		index = e.assignmentsIndex
	}
	return s.era, index
}

// AssignmentsOfRemovedHost returns the final assignments of a removed host. They are empty, have Gone set, and
// are newer than all earlier ones.
func (s *State) AssignmentsOfRemovedHost(hostID string) (HostAssignments, bool) {
	r, ok := s.Revoked(hostID)
	return HostAssignments{MeshID: s.meshID, Host: r.Name, Era: s.era, Index: r.Index, Drain: topology.DrainDrained, Gone: &r}, ok
}

// hostAssignmentBuilder selects the parts of a state that go into one host's assignments.
type hostAssignmentBuilder struct {
	state *State
	host  string
}

// heldLeases returns the current leases that the host holds, sorted by app.
func (h hostAssignmentBuilder) heldLeases() (list []HeldLease) {
	for l := range radix.Values(h.state.leases) {
		if l.Host == h.host && !l.Over {
			list = append(list, HeldLease{App: l.App, Token: l.Token, Boot: l.Boot, Hold: l.Timers.Hold, Fence: l.Timers.MaxShutdownTime()})
		}
	}
	return list
}

// neededPackages returns the packages of the apps that have copies on the host.
func (h hostAssignmentBuilder) neededPackages() []Package {
	var list []Package
	last := ""
	for p := range entriesOfAppOrHost(h.state.copiesByHost, h.host) {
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

// assignedDataTransfers lists the transfers that a host takes part in.
func (h hostAssignmentBuilder) assignedDataTransfers() (list []TransferOrder) {
	for transfer := range radix.Values(h.state.transfers) {
		if transfer.Empty || transfer.From != h.host && transfer.To != h.host && transfer.Source.Holder.Host != h.host {
			continue
		}
		app, _ := h.state.apps.Get([]byte(transfer.App))
		o := TransferOrder{App: transfer.App, Transfer: transfer.Transfer, Spec: app.specForHost(app.Version), Created: app.Created}
		if home, _ := app.DataLocation(transfer.N); (h.state.groups[transfer.App] != nil || transfer.Unplaced) && transfer.From == h.host {
			o.Data, o.Checkpoint = home.Data, home.Checkpoint
		}
		reader, _ := h.state.App(transfer.Source.Dump)
		if b, _ := reader.Spec.Backup(); b.Dump != nil {
			o.Load = b.Dump.Restore
		}
		list = append(list, o)
	}
	return list
}

// backupTargetsInUse returns the backup targets that a host uses.
func (h hostAssignmentBuilder) backupTargetsInUse() (list []TargetOrder) {
	if h.state.targets.Len() == 0 {
		return nil
	}

	used := map[string]bool{}
	host, _ := h.state.Host(h.host)
	for o := range entriesOfAppOrHost(h.state.mirrors.tree, h.host) {
		// Workers must never get backup credentials. A worker can still hold a mirror whose app has only just enabled
		// backups.
		used[o.Backup.To] = used[o.Backup.To] || o.Holder.Host == h.host && !host.Worker
	}
	for _, o := range h.assignedBackups() {
		used[o.Backup.To] = true
	}
	for x := range radix.Values(h.state.transfers) {
		used[x.Source.Target] = used[x.Source.Target] || x.To == h.host
	}
	for _, o := range h.state.oneOffs {
		if app, _ := h.state.App(o.App); o.Proof && o.Host == h.host {
			backup, _ := app.Spec.Backup()
			used[backup.To] = true
		}
		used[o.Load.Target] = used[o.Load.Target] || o.Host == h.host
	}

	for t := range radix.Values(h.state.targets) {
		if used[t.Spec.Name] {
			o, _ := h.state.backupTargetSettings(t.Spec.Name)
			list = append(list, o)
		}
	}
	return list
}

// Target returns a backup target that the host uses.
func (h HostAssignments) Target(name string) (TargetOrder, bool) {
	for _, o := range h.Targets {
		if o.Spec.Name == name {
			return o, true
		}
	}
	return TargetOrder{}, false
}

// rulesBeingRolledOut returns, for each reflex whose new version is being rolled out in stages, which version is in force on
// this host. It leaves out the reflexes of apps that have no copy on the host.
func (h hostAssignmentBuilder) rulesBeingRolledOut() (list []RuleStage) {
	for st := range radix.Values(h.state.stagedRules) {
		if app, _, inApp := strings.Cut(st.Rule, "/"); inApp && !h.hasApp(app) {
			continue
		}
		one := RuleStage{Rule: st.Rule, Begun: st.Begun, InForce: st.NewRuleEnabledOn(h.host), Why: st.String(), TakenBack: st.Reach == ReachTaken}
		if !one.InForce {
			one.Former = st.Former
		}
		list = append(list, one)
	}
	return list
}

func (h hostAssignmentBuilder) hasApp(app string) bool {
	for p := range entriesOfAppOrHost(h.state.copiesByHost, h.host) {
		if p.App == app {
			return true
		}
	}
	return false
}

// assignmentFor returns a placement as its host receives it, without the fields that only the leader uses.
func (a App) assignmentFor(p Placement) Assignment {
	p.Surge, p.Relief, p.Tried, p.Evicted, p.EvictedChain, p.EvictedBy, p.Goal = false, nil, nil, "", "", "", ""
	p.Departure, p.LeavesFiles = nil, false
	assignment := Assignment{Placement: p, Spec: a.specForHost(p.Version), Created: a.Created}
	if h, ok := a.DataLocation(p.N); ok {
		assignment.Data, assignment.Checkpoint, assignment.Lineage, assignment.Began = h.Data, h.Checkpoint, h.Lineage, h.Began
	}
	if a.Rollout.RunsSmoke(p.N) {
		assignment.Smoke = a.Rollout.SmokeID
	}
	return assignment
}

// specForHost returns the spec that hosts get for one version of the app. Unversioned settings, such as the stop timeout,
// have their latest values. The placement rules and the count are left out, so that scaling does not change every host's
// assignments. The one exception is a count of 1, because a host must know when it has the only copy.
func (a App) specForHost(version string) intent.App {
	spec := a.specAtVersion(version)
	spec.Place, spec.Run = intent.Place{}, spec.Run.WithImplicitHostNetwork()
	if spec.Count != nil && *spec.Count != 1 {
		spec.Count = nil
	}
	return spec
}

// specAtVersion returns the app's current specification with the versioned fields, such as Run and Resources, taken
// from the given version.
func (a App) specAtVersion(version string) intent.App {
	versioned := a.Versions[version]
	spec := spec.WithVolumesOf(a.Spec, versioned).WithPortsOf(versioned)
	spec.Run, spec.Resources, spec.Checks, spec.Secrets = versioned.Run, versioned.Resources, versioned.Checks, versioned.Secrets
	spec.Files, spec.Mounts, spec.Restart.On = versioned.Files, versioned.Mounts, versioned.Restart.On
	spec.Sandbox, spec.Stop.FirstSignal, spec.Stop.MainOnly = versioned.Sandbox, versioned.Stop.FirstSignal, versioned.Stop.MainOnly
	return spec
}
