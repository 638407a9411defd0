package state

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Backup is the content of a file written by "ganglion snapshot save". Besides the replicated state it holds what the hosts
// last reported, so that changes can be previewed offline.
type Backup struct {
	State  *State
	Seen   Observations
	Voters []string  // host names of the voters
	Saved  time.Time // by the clock of the host that saved it; for display
	By     string    // the release that saved it; for display
}

// backupFormat describes the header of the files that "ganglion snapshot save" writes. Treat it as a constant.
var backupFormat = fileFormat{"GNGLSNAP", 1, "a file of ganglion snapshot save"}

// backupCodec decodes the outer layer of a snapshot file. It ignores unknown fields, which is harmless for the host reports
// in that layer. The replicated state inside is decoded separately and strictly. Do not add fields to the file even so: the
// first ganglion release could not read it. Treat the variable as a constant.
var backupCodec = newCodecWithStrictness(1<<27, cbor.ExtraDecErrorNone)

// snapshotFileBody is the serialized form of a Backup.
type snapshotFileBody struct {
	SavedUnix int64                  `json:"saved_unix"`
	By        string                 `json:"by"`
	Voters    []string               `json:"voters"`
	State     []byte                 `json:"state"` // the state, encoded by State.Write
	Seen      Observations           `json:"seen"`  // mesh-wide observations; the per-host ones are stored in Hosts
	Hosts     []savedHostObservation `json:"hosts"`
}

type savedHostObservation struct {
	Host   string                 `json:"host"`
	Seen   HostObs                `json:"seen"` // the host's observations, except those of its copies, which are in Copies
	Copies []savedCopyObservation `json:"copies"`
}

type savedCopyObservation struct {
	Copy topology.CopyKey `json:"copy"`
	Seen CopyObs          `json:"seen"`
}

// Write writes the backup with a checksum. Equal backups write equal bytes.
func (b Backup) Write(w io.Writer) error {
	saved := snapshotFileBody{SavedUnix: b.Saved.Unix(), By: b.By, Voters: b.Voters, Seen: b.Seen}
	saved.Seen.Hosts, saved.Seen.Now = nil, time.Time{} // hosts are written separately below; offline previews need no clock
	var state bytes.Buffer
	if err := b.State.Write(&state); err != nil {
		return err
	}
	saved.State = state.Bytes()

	for _, name := range slices.Sorted(maps.Keys(b.Seen.Hosts)) {
		o := b.Seen.Hosts[name]
		seen := savedHostObservation{Host: name, Seen: o}
		seen.Seen.Copies = nil
		for _, key := range sortedCopies(o.Copies) {
			seen.Copies = append(seen.Copies, savedCopyObservation{key, o.Copies[key]})
		}
		saved.Hosts = append(saved.Hosts, seen)
	}

	if err := backupFormat.write(w, saved); err != nil {
		return fmt.Errorf("write snapshot file: %w", err)
	}
	return nil
}

// ReadBackup reads the output of Write. It rejects a file that is truncated, altered,
// inconsistent or of a later format.
func ReadBackup(r io.Reader) (Backup, error) {
	body, err := backupFormat.read(r)
	if err != nil {
		return Backup{}, fmt.Errorf("read snapshot file: %w", err)
	}
	b, err := decodeBackup(body)
	if err != nil {
		return b, fmt.Errorf("read snapshot file: %w", err)
	}
	return b, nil
}

func decodeBackup(body []byte) (Backup, error) {
	var saved snapshotFileBody
	if err := backupCodec.dec.Unmarshal(body, &saved); err != nil {
		return Backup{}, err
	}
	state, err := Read(bytes.NewReader(saved.State))
	if err != nil {
		return Backup{}, err
	}

	b := Backup{State: state, Saved: time.Unix(saved.SavedUnix, 0), By: saved.By, Voters: saved.Voters, Seen: saved.Seen}
	b.Seen.Hosts = make(map[string]HostObs, len(saved.Hosts))
	for _, h := range saved.Hosts {
		o := h.Seen
		o.Copies = make(map[topology.CopyKey]CopyObs, len(h.Copies))
		for _, c := range h.Copies {
			o.Copies[c.Copy] = c.Seen
		}
		b.Seen.Hosts[h.Host] = o
	}
	return b, nil
}

// WithoutSecrets returns the state without the CA key, the gossip key, the join and operator tokens, and the parts of an
// unfinished restore.
func (s *State) WithoutSecrets() *State {
	bare := *s
	bare.trust = Trust{CACert: s.trust.CACert}
	bare.tokens, bare.stagedRestore = New().tokens, nil
	return &bare
}

// WithKeys adds the mesh's keys back to a result of WithoutSecrets.
func (s *State) WithKeys(keys Trust) (*State, error) {
	if !bytes.Equal(keys.CACert, s.trust.CACert) {
		return nil, fmt.Errorf("add keys to the snapshot of mesh %s: they are of another mesh", s.meshName)
	}
	whole := *s
	whole.trust = keys
	return &whole, nil
}
