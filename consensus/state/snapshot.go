package state

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// A snapshot consists of a magic string, the format version, the length of the body, the body, and a SHA-256 of all these.
// The body is the state, encoded as CBOR.
const (
	snapshotMagic   = "GNGLTOPO"
	snapshotVersion = 1
	snapshotHeader  = len(snapshotMagic) + 4 + 8
	maxSnapshot     = 1 << 30
)

// snapshotCodec encodes and decodes snapshots. It is never modified.
var snapshotCodec = newCodec(1 << 27)

// stateSnapshot is the serialized form of a State. Strings in level_features.go contain this type's name, so update them if you
// rename it.
type stateSnapshot struct {
	Revision   uint64                       `json:"revision"`
	Era        uint64                       `json:"era"`
	Level      uint                         `json:"level,omitempty"`
	MeshID     string                       `json:"mesh_id"`
	MeshName   string                       `json:"mesh_name"`
	Trust      Trust                        `json:"trust"`
	Apps       []App                        `json:"apps"`
	Hosts      []hostSnapshot               `json:"hosts"`
	Placements []Placement                  `json:"placements"`
	Tokens     []PutToken                   `json:"tokens"`
	Leases     []Lease                      `json:"leases,omitempty"`
	Requests   map[string]idempotencyRecord `json:"requests"`
	Revoked    []Revocation                 `json:"revoked,omitempty"`
	Reflexes   []Reflex                     `json:"reflexes,omitempty"`
	Senses     []Sense                      `json:"senses,omitempty"`
	Signing    SigningPolicy                `json:"signing,omitzero"`
	Signatures []Signature                  `json:"signatures,omitempty"`
	Rebalance  Rebalance                    `json:"rebalance,omitzero"`
	Moved      []uint64                     `json:"moved,omitempty"`
	Untold     []OutboxEvent                `json:"untold,omitempty"`
	Missed     droppedEvents                `json:"missed,omitzero"`
	Thawed     Thaw                         `json:"thawed,omitzero"`
	Loans      []ActionBudgetGrant          `json:"loans,omitempty"`
	Orphans    []Orphan                     `json:"remnants,omitempty"`
	Transfers  []AppTransfer                `json:"transfers,omitempty"`

	ReflexStage RuleRolloutPolicy `json:"reflex_stage,omitzero"`
	Stages      []Stage           `json:"stages,omitempty"`

	ServiceRange string    `json:"service_range,omitempty"`
	Services     []Service `json:"services,omitempty"`

	Secrets []Secret              `json:"secrets,omitempty"`
	Images  ImagePolicyAndCatalog `json:"images,omitzero"`

	Programs []Program `json:"programs,omitempty"`

	BackupTargets []BackupTarget      `json:"backup_targets,omitempty"`
	Ingress       *Ingress            `json:"ingress,omitempty"`
	Certificates  *Certificates       `json:"certificates,omitempty"`
	Notifies      []Notify            `json:"notifies,omitempty"`
	HostBlocks    []HostBlock         `json:"host_blocks,omitempty"`
	SettingsTurn  string              `json:"settings_turn,omitempty"`
	Boundaries    topology.Boundaries `json:"boundaries,omitzero"`
	SelfCordonOff bool                `json:"self_cordon_off,omitempty"`
	FormerMeshes  []FormerMesh        `json:"former_meshes,omitempty"`

	Maintenance Maintenance `json:"maintenance,omitzero"`

	Network   NetworkSettings `json:"network,omitzero"`
	LastBlock int             `json:"last_block,omitempty"`

	OneOffs []OneOff `json:"one_offs,omitempty"`

	StagedRestore stagedRestore `json:"staged_restore,omitempty"`

	Projects []Project `json:"projects,omitempty"`
}

type hostSnapshot struct {
	Host  Host   `json:"host"`
	Slice uint64 `json:"slice"`
}

// fileFormat identifies a file format with a header and a checksum.
type fileFormat struct {
	magic       string // the 8 bytes with which the file begins
	version     uint32
	description string // what error messages call a file of this format
}

// stateFormat is the file format of a State. It is never modified.
var stateFormat = fileFormat{snapshotMagic, snapshotVersion, "a snapshot of a topology"}

// Write writes the state. Equal states write equal bytes.
func (s *State) Write(w io.Writer) error {
	if err := stateFormat.write(w, s.toSerializedForm()); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	return nil
}

func (f fileFormat) write(w io.Writer, content any) error {
	body, err := snapshotCodec.enc.Marshal(content)
	if err != nil {
		return err
	}

	head := binary.BigEndian.AppendUint32([]byte(f.magic), f.version)
	head = binary.BigEndian.AppendUint64(head, uint64(len(body)))
	sum := sha256.New()
	for _, part := range [][]byte{head, body} {
		sum.Write(part)
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	_, err = w.Write(sum.Sum(nil))
	return err
}

func (s *State) toSerializedForm() stateSnapshot {
	saved := stateSnapshot{
		Revision: s.revision, Era: s.era, Level: s.level, MeshID: s.meshID, MeshName: s.meshName, Trust: s.trust,
		Apps: s.Apps(), Placements: s.Placements(), Tokens: s.Tokens(), Leases: s.Leases(), Revoked: slices.Collect(radix.Values(s.revoked)),
		Reflexes: s.Reflexes(), Senses: s.Senses(),
		Signing: s.keyring.policy, Signatures: s.keyring.all(),
		Rebalance: s.rebalance, Moved: s.rebalanceMoves, Untold: s.outbox.all(), Missed: s.outbox.dropped,
		Thawed: s.lastThaw, Loans: s.budgetGrants, Orphans: s.Orphans(), Transfers: s.Transfers(),
		ReflexStage: s.stagePolicy, Stages: s.RuleRollouts(), ServiceRange: s.serviceRange, Services: listValues(s.services),
		Secrets: s.secrets.All(), Images: s.images, Programs: s.Programs(), BackupTargets: s.BackupTargets(), Maintenance: s.maintenance,
		Network: s.network, LastBlock: s.lastAssignedSubnet, OneOffs: s.oneOffs, Ingress: s.ingress, Certificates: s.certificates.snapshotForm(),
		Notifies: s.notifies, HostBlocks: HostBlocksOf(s), SettingsTurn: s.hostBeingConfigured, Boundaries: s.boundaries, SelfCordonOff: s.selfCordonOff,
		FormerMeshes: s.formerMeshes, StagedRestore: s.stagedRestore, Projects: s.projectsToRestore(),
		Requests: make(map[string]idempotencyRecord, s.requests.Len()),
	}

	for e := range radix.Values(s.hosts) {
		saved.Hosts = append(saved.Hosts, hostSnapshot{e.Host, e.assignmentsIndex})
	}
	for id := range radix.Values(s.requestIDsByIndex) {
		saved.Requests[id], _ = s.requests.Get([]byte(id))
	}
	return saved
}

// Read reads the output of Write. It rejects a snapshot that is truncated, altered,
// inconsistent or of a later format.
func Read(r io.Reader) (*State, error) {
	body, err := stateFormat.read(r)
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	var saved stateSnapshot
	if err := snapshotCodec.dec.Unmarshal(body, &saved); err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	s, err := saved.buildState()
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	return s, nil
}

// explainEOF wraps an EOF error in a message that says what it means for the file, such as "it is cut short". It returns
// other errors unchanged.
func explainEOF(err error, meaning string) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("it is %s (%w)", meaning, err)
	}
	return err
}

func (f fileFormat) read(r io.Reader) ([]byte, error) {
	head := make([]byte, snapshotHeader)
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, explainEOF(err, "too short to be "+f.description)
	}
	if string(head[:len(f.magic)]) != f.magic {
		return nil, fmt.Errorf("this is not %s", f.description)
	}

	rest := head[len(f.magic):]
	if v := binary.BigEndian.Uint32(rest); v != f.version {
		return nil, fmt.Errorf("format %d is not known to this release; upgrade ganglion", v)
	}
	size := binary.BigEndian.Uint64(rest[4:])
	if size > maxSnapshot {
		return nil, fmt.Errorf("%d bytes, the limit is %d", size, maxSnapshot)
	}

	// The buffer grows with the bytes read, because the size in the header is untrusted.
	var body bytes.Buffer
	if _, err := io.CopyN(&body, r, int64(size)); err != nil {
		return nil, explainEOF(err, "cut short: take another, or save it again")
	}

	sum := make([]byte, sha256.Size)
	if _, err := io.ReadFull(r, sum); err != nil {
		return nil, explainEOF(err, "cut short: take another, or save it again")
	}
	want := sha256.New()
	want.Write(head)
	want.Write(body.Bytes())
	if !bytes.Equal(sum, want.Sum(nil)) {
		return nil, errors.New("the checksum does not match: the snapshot is damaged")
	}
	return body.Bytes(), nil
}

func (ss stateSnapshot) buildState() (*State, error) {
	s := New()
	s.revision, s.era, s.level = ss.Revision, ss.Era, ss.Level
	s.meshID, s.meshName, s.trust = ss.MeshID, ss.MeshName, ss.Trust
	s.rebalance, s.rebalanceMoves, s.lastThaw, s.budgetGrants = ss.Rebalance, ss.Moved, ss.Thawed, ss.Loans

	for _, h := range ss.Hosts {
		s.hosts = insert(s.hosts, h.Host.Name, &hostEntry{Host: h.Host, assignmentsIndex: h.Slice})
	}
	for _, a := range ss.Apps {
		s.storeApp(newAppEntry(a, nil), nil)
		s.mirrors.replaceEntries(nil, a.mirrorAssignments())
	}
	s.groups, s.routes, s.ingress = s.findGroups(), s.findRoutes(), ss.Ingress

	for _, t := range ss.Tokens {
		s.tokens = insert(s.tokens, t.ID, t)
	}
	for _, l := range ss.Leases {
		s.leases = insert(s.leases, l.App, &l)
	}
	for _, r := range ss.Revoked {
		s.revoked = insert(s.revoked, r.ID, r)
	}
	for _, r := range ss.Reflexes {
		s.reflexes = insert(s.reflexes, r.Spec.Name, &r)
	}
	for _, x := range ss.Senses {
		s.senses = insert(s.senses, x.Spec.Name, &x)
	}

	s.stagePolicy, s.images, s.maintenance, s.oneOffs = ss.ReflexStage, ss.Images, ss.Maintenance, ss.OneOffs
	for _, st := range ss.Stages {
		s.stagedRules = insert(s.stagedRules, st.Rule, &st)
	}
	s.serviceRange, s.network, s.lastAssignedSubnet = ss.ServiceRange, ss.Network, ss.LastBlock
	for _, x := range ss.Services {
		s.services = insert(s.services, x.App, &x)
	}

	for _, x := range ss.Secrets {
		s.secrets.tree = insert(s.secrets.tree, x.Name, &x)
	}
	for _, p := range ss.Programs {
		if r := p.check(); r != nil {
			return nil, r
		}
		s.programs = insert(s.programs, p.Set, &p)
	}
	for _, p := range ss.Projects {
		if err := p.check(); err != nil {
			return nil, err
		}
		s.projects = insert(s.projects, p.Name, &p)
	}
	for _, t := range ss.BackupTargets {
		s.targets = insert(s.targets, t.Spec.Name, &t)
	}

	s.certificates, s.notifies = loadCertificates(ss.Certificates), ss.Notifies
	s.hostBeingConfigured, s.boundaries, s.selfCordonOff = ss.SettingsTurn, ss.Boundaries, ss.SelfCordonOff
	s.formerMeshes, s.stagedRestore = ss.FormerMeshes, ss.StagedRestore
	for _, b := range ss.HostBlocks {
		s.hostBlocks = insert(s.hostBlocks, b.Spec.Name, &b)
	}
	s.keyring.policy = ss.Signing
	for _, sig := range ss.Signatures {
		s.keyring.signatures = s.keyring.signatures.Insert(signatureKey(sig.Digest, sig.Key), &sig)
	}

	for id, r := range ss.Requests {
		s.requests = insert(s.requests, id, r)
		s.requestIDsByIndex = s.requestIDsByIndex.Insert(indexKey(r.Index), id)
	}

	for _, p := range ss.Placements {
		s.copies = s.copies.Insert(copyKey(p.Key()), &p)
		s.copiesByHost = s.copiesByHost.Insert(hostKey(p.Host, p.Key()), &p)
	}
	for _, m := range ss.Orphans {
		s.orphans.add(m)
	}
	for _, x := range ss.Transfers {
		s.transfers = s.transfers.Insert(copyKey(x.Key()), &x)
	}

	return s, errors.Join(s.outbox.load(ss.Untold, ss.Missed, s.revision), ss.checkInvariants(s), s.notifies.check())
}
