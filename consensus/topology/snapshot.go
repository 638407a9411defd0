package topology

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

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

// image is the serialized form of a State. Strings in level_features.go contain this type's name, so update them if you
// rename it.
type image struct {
	Revision   uint64                `json:"revision"`
	Era        uint64                `json:"era"`
	Level      uint                  `json:"level,omitempty"`
	MeshID     string                `json:"mesh_id"`
	MeshName   string                `json:"mesh_name"`
	Trust      Trust                 `json:"trust"`
	Apps       []App                 `json:"apps"`
	Hosts      []hostImage           `json:"hosts"`
	Placements []Placement           `json:"placements"`
	Tokens     []PutToken            `json:"tokens"`
	Leases     []Lease               `json:"leases,omitempty"`
	Requests   map[string]remembered `json:"requests"`
	Revoked    []Revocation          `json:"revoked,omitempty"`
	Reflexes   []Reflex              `json:"reflexes,omitempty"`
	Senses     []Sense               `json:"senses,omitempty"`
	Signing    Signing               `json:"signing,omitzero"`
	Signatures []Signature           `json:"signatures,omitempty"`
	Rebalance  Rebalance             `json:"rebalance,omitzero"`
	Moved      []uint64              `json:"moved,omitempty"`
	Untold     []Fact                `json:"untold,omitempty"`
	Missed     droppedFacts          `json:"missed,omitzero"`
	Thawed     Thaw                  `json:"thawed,omitzero"`
	Loans      []Loan                `json:"loans,omitempty"`
	Orphans    []Orphan              `json:"remnants,omitempty"`
	Transfers  []AppTransfer         `json:"transfers,omitempty"`

	ReflexStage ReflexStage `json:"reflex_stage,omitzero"`
	Stages      []Stage     `json:"stages,omitempty"`

	ServiceRange string    `json:"service_range,omitempty"`
	Services     []Service `json:"services,omitempty"`

	Secrets []Secret `json:"secrets,omitempty"`
	Images  Images   `json:"images,omitzero"`

	Programs []Program `json:"programs,omitempty"`

	BackupTargets []BackupTarget `json:"backup_targets,omitempty"`
	Ingress       *Ingress       `json:"ingress,omitempty"`
	Certificates  *Certificates  `json:"certificates,omitempty"`
	Notifies      []Notify       `json:"notifies,omitempty"`
	HostBlocks    []HostBlock    `json:"host_blocks,omitempty"`
	SettingsTurn  string         `json:"settings_turn,omitempty"`
	Boundaries    Boundaries     `json:"boundaries,omitzero"`
	SelfCordonOff bool           `json:"self_cordon_off,omitempty"`
	FormerMeshes  []FormerMesh   `json:"former_meshes,omitempty"`

	Maintenance Maintenance `json:"maintenance,omitzero"`

	Network   NetworkSettings `json:"network,omitzero"`
	LastBlock int             `json:"last_block,omitempty"`

	OneOffs []OneOff `json:"one_offs,omitempty"`
}

type hostImage struct {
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

func (s *State) toSerializedForm() image {
	im := image{
		Revision: s.revision, Era: s.era, Level: s.level, MeshID: s.meshID, MeshName: s.meshName, Trust: s.trust,
		Apps: s.Apps(), Placements: s.Placements(), Tokens: s.Tokens(), Leases: s.Leases(), Revoked: slices.Collect(radix.Values(s.revoked)),
		Reflexes: s.Reflexes(), Senses: s.Senses(),
		Signing: s.keyring.policy, Signatures: s.keyring.all(),
		Rebalance: s.rebalance, Moved: s.rebalanceMoves, Untold: s.outbox.all(), Missed: s.outbox.missed, Thawed: s.lastThaw, Loans: s.loans, Orphans: s.Orphans(), Transfers: s.Transfers(),
		ReflexStage: s.reflexStage, Stages: s.Stages(), ServiceRange: s.serviceRange, Services: listValues(s.services),
		Secrets: s.secrets.All(), Images: s.images, Programs: s.Programs(), BackupTargets: s.BackupTargets(), Maintenance: s.maintenance,
		Network: s.network, LastBlock: s.lastBlock, OneOffs: s.oneOffs, Ingress: s.ingress, Certificates: s.certificates.snapshotForm(),
		Notifies: s.notifies, HostBlocks: HostBlocksOf(s), SettingsTurn: s.settingsTurn, Boundaries: s.boundaries, SelfCordonOff: s.selfCordonOff,
		FormerMeshes: s.formerMeshes,
		Requests:     make(map[string]remembered, s.requests.Len()),
	}

	for e := range radix.Values(s.hosts) {
		im.Hosts = append(im.Hosts, hostImage{e.Host, e.assignmentsIndex})
	}
	for id := range radix.Values(s.requestIDsByIndex) {
		im.Requests[id], _ = s.requests.Get([]byte(id))
	}
	return im
}

// Read reads the output of Write. It rejects a snapshot that is truncated, altered,
// inconsistent or of a later format.
func Read(r io.Reader) (*State, error) {
	body, err := stateFormat.read(r)
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	var im image
	if err := snapshotCodec.dec.Unmarshal(body, &im); err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	s, err := im.buildState()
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

func (im image) buildState() (*State, error) {
	s := New()
	s.revision, s.era, s.level = im.Revision, im.Era, im.Level
	s.meshID, s.meshName, s.trust = im.MeshID, im.MeshName, im.Trust
	s.rebalance, s.rebalanceMoves, s.lastThaw, s.loans = im.Rebalance, im.Moved, im.Thawed, im.Loans

	for _, h := range im.Hosts {
		s.hosts = insert(s.hosts, h.Host.Name, &hostEntry{Host: h.Host, assignmentsIndex: h.Slice})
	}
	for _, a := range im.Apps {
		s.apps = insert(s.apps, a.Spec.Name, newAppEntry(a, nil))
		s.mirrors.replace(nil, a.mirrorOrders())
	}
	s.groups, s.routes, s.ingress = s.findGroups(), s.findRoutes(), im.Ingress

	for _, t := range im.Tokens {
		s.tokens = insert(s.tokens, t.ID, t)
	}
	for _, l := range im.Leases {
		s.leases = insert(s.leases, l.App, &l)
	}
	for _, r := range im.Revoked {
		s.revoked = insert(s.revoked, r.ID, r)
	}
	for _, r := range im.Reflexes {
		s.reflexes = insert(s.reflexes, r.Spec.Name, &r)
	}
	for _, x := range im.Senses {
		s.senses = insert(s.senses, x.Spec.Name, &x)
	}

	s.reflexStage, s.images, s.maintenance, s.oneOffs = im.ReflexStage, im.Images, im.Maintenance, im.OneOffs
	for _, st := range im.Stages {
		s.stages = insert(s.stages, st.Rule, &st)
	}
	s.serviceRange, s.network, s.lastBlock = im.ServiceRange, im.Network, im.LastBlock
	for _, x := range im.Services {
		s.services = insert(s.services, x.App, &x)
	}

	for _, x := range im.Secrets {
		s.secrets.tree = insert(s.secrets.tree, x.Name, &x)
	}
	for _, p := range im.Programs {
		if r := p.check(); r != nil {
			return nil, r
		}
		s.programs = insert(s.programs, p.Set, &p)
	}
	for _, t := range im.BackupTargets {
		s.targets = insert(s.targets, t.Spec.Name, &t)
	}

	s.certificates, s.notifies = loadCertificates(im.Certificates), im.Notifies
	s.settingsTurn, s.boundaries, s.selfCordonOff = im.SettingsTurn, im.Boundaries, im.SelfCordonOff
	s.formerMeshes = im.FormerMeshes
	for _, b := range im.HostBlocks {
		s.hostBlocks = insert(s.hostBlocks, b.Spec.Name, &b)
	}
	s.keyring.policy = im.Signing
	for _, sig := range im.Signatures {
		s.keyring.signatures = s.keyring.signatures.Insert(signatureKey(sig.Digest, sig.Key), &sig)
	}

	for id, r := range im.Requests {
		s.requests = insert(s.requests, id, r)
		s.requestIDsByIndex = s.requestIDsByIndex.Insert(indexKey(r.Index), id)
	}

	for _, p := range im.Placements {
		s.copies = s.copies.Insert(copyKey(p.Key()), &p)
		s.copiesByHost = s.copiesByHost.Insert(hostKey(p.Host, p.Key()), &p)
	}
	for _, m := range im.Orphans {
		s.orphans.add(m)
	}
	for _, x := range im.Transfers {
		s.transfers = s.transfers.Insert(copyKey(x.Key()), &x)
	}

	return s, errors.Join(s.outbox.load(im.Untold, im.Missed, s.revision), im.check(s), s.notifies.check())
}
