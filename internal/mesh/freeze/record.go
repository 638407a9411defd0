// Package freeze lets an operator pause the mesh's automatic actions (a freeze) and resume them (a thaw). Any host can
// freeze without a leader. A thaw must be committed by the leader. See DESIGN.md.
package freeze

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/fxamacker/cbor/v2"

	"github.com/ganglion-mesh/ganglion/internal/trust"
)

const (
	// MaxRecord is the maximum size in bytes of an encoded freeze or thaw command, including its signature.
	MaxRecord = 1024
	// maxEpoch is the limit on the sequence numbers of incoming commands. Lifting a freeze takes a higher number, so the
	// counter must be kept far from overflowing.
	maxEpoch = 1 << 62

	signingPurpose = "freeze"
)

// Record is an operator's command to pause automatic actions (a freeze) or to resume them (a thaw).
type Record struct {
	Epoch uint64   `cbor:"1,keyasint"`
	Thaw  bool     `cbor:"2,keyasint,omitempty"`
	Hard  bool     `cbor:"3,keyasint,omitempty"`
	Apps  []string `cbor:"4,keyasint,omitempty"` // the frozen apps, sorted; empty means that everything is frozen
	By    string   `cbor:"5,keyasint,omitempty"` // the host on which the freeze or thaw was requested
	// Until is the Unix time from which the leader may thaw a freeze; 0: never. Earlier releases ignore it.
	Until int64 `cbor:"6,keyasint,omitempty"`
	// User names the requester. Earlier releases ignore it.
	User string `cbor:"7,keyasint,omitempty"`
}

// SignedRecord is an immutable Record with its signature. Any host may pause automatic actions, so such a record is signed with
// that host's key. Only the leader may resume them, so that record is signed by the mesh's CA.
type SignedRecord struct {
	Record Record
	body   []byte
	cert   []byte // certificate of the signing host; empty if the mesh's CA signed the record
	sig    []byte
	key    []byte // the public key in cert
}

// wireRecord is the CBOR form of a signed freeze or thaw command, used on disk and between hosts.
type wireRecord struct {
	Body []byte `cbor:"1,keyasint"`
	Cert []byte `cbor:"2,keyasint,omitempty"`
	Sig  []byte `cbor:"3,keyasint"`
}

func (s *SignedRecord) encode() []byte {
	b, err := cbor.Marshal(wireRecord{s.body, s.cert, s.sig})
	if err != nil {
		return nil // byte strings always encode
	}
	return b
}

// signFreeze signs a freeze as this host.
func signFreeze(id *trust.Identity, r Record) (*SignedRecord, error) {
	r.By = id.Peer().Host
	body, err := cbor.Marshal(r)
	if err != nil {
		return nil, err
	}
	sig, cert, err := id.Sign(signingPurpose, body)
	if err != nil {
		return nil, err
	}
	s := &SignedRecord{Record: r, body: body, cert: cert, sig: sig}
	if n := len(s.encode()); n > MaxRecord {
		if r.User != "" { // drop the user's name to make the record fit
			r.User = ""
			return signFreeze(id, r)
		}
		return nil, fmt.Errorf("it takes %d bytes to say which apps, the limit is %d: freeze everything", n, MaxRecord)
	}
	return s, nil
}

// SignThawRecord creates the command that resumes automatic actions, and signs it with the mesh's CA key. The command lifts all
// freezes whose sequence number (epoch) is below the given one. The leader must have committed that number first.
func SignThawRecord(a trust.Authority, epoch uint64, host, user string) ([]byte, error) {
	body, err := cbor.Marshal(Record{Epoch: epoch, Thaw: true, By: host, User: user})
	if err != nil {
		return nil, fmt.Errorf("thaw: %w", err)
	}
	sig, err := a.SignPayload(signingPurpose, body)
	if err != nil {
		return nil, fmt.Errorf("thaw: %w", err)
	}
	return (&SignedRecord{body: body, sig: sig}).encode(), nil
}

// decodeRecord decodes an untrusted record and verifies its signature.
func decodeRecord(id *trust.Identity, b []byte) (*SignedRecord, error) {
	if len(b) > MaxRecord {
		return nil, fmt.Errorf("read freeze: %d bytes, the limit is %d", len(b), MaxRecord)
	}

	var w wireRecord
	if err := cbor.Unmarshal(b, &w); err != nil {
		return nil, fmt.Errorf("read freeze: %w", err)
	}
	s := &SignedRecord{body: w.Body, cert: w.Cert, sig: w.Sig}
	if !bytes.Equal(s.encode(), b) {
		return nil, errors.New("read freeze: the encoding is not canonical")
	}
	if err := cbor.Unmarshal(w.Body, &s.Record); err != nil {
		return nil, fmt.Errorf("read freeze: %w", err)
	}

	r := s.Record
	if r.Epoch == 0 || r.Epoch >= maxEpoch || r.Until < 0 || !slices.IsSorted(r.Apps) || slices.Contains(r.Apps, "") {
		return nil, errors.New("read freeze: invalid fields")
	}

	if r.Thaw {
		if len(r.Apps) > 0 || r.Hard || len(w.Cert) > 0 {
			return nil, errors.New("read thaw: invalid fields")
		}
		return s, id.VerifyCASignature(signingPurpose, w.Body, w.Sig)
	}

	peer, key, err := id.CheckSigned(signingPurpose, w.Body, w.Sig, w.Cert)
	if err != nil {
		return nil, err
	}
	if peer.Host != r.By {
		return nil, fmt.Errorf("read freeze: by %s, signed by %s", r.By, peer.Host)
	}
	s.key = key
	return s, nil
}
