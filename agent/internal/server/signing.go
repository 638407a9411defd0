package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/signature"
)

// signWait is how long the leader waits for a package to download before it verifies a signature. It must answer before a
// host that proxies the request times out. The client retries until the package has arrived.
const signWait = 5 * time.Second

// signingAPI serves the signing policy and checks signatures, at the leader.
type signingAPI struct {
	self      *mesh.Self
	raft      *mesh.LocalRaftServer
	artifacts *artifact.Store
	packages  *packages.Manager
	uploads   chan struct{} // a slot for each running upload or check of a signature
	log       *slog.Logger
}

// setSigning commits a change of the policy.
func (s *signingAPI) setSigning(r *http.Request, c state.SetSigning, description string) error {
	if _, err := commit(r, s.raft, state.Command{SetSigning: &c}); err != nil {
		return err
	}
	s.log.Warn("the policy on signatures of packages was changed", "change", description, "by", requesterOf(r))
	return nil
}

// getSigning answers with the policy on package signatures.
func (s *signingAPI) getSigning(r *http.Request, _ []byte) (any, error) {
	state, err := s.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	p := state.SigningPolicy()
	out := api.Signing{Required: p.Required, Keys: []api.SigningKey{}}
	for _, k := range p.Keys {
		line := api.SigningKey{Name: k.Name, Key: k.Key}
		if key, err := signature.ParseKey(k.Key); err == nil {
			line.Kind, line.ID = key.Kind(), key.ID()
		}
		out.Keys = append(out.Keys, line)
	}
	return out, nil
}

// postSigning sets whether packages must be signed.
func (s *signingAPI) postSigning(r *http.Request, body []byte) (any, error) {
	var req api.SigningRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	description := "make signatures optional"
	if req.Required {
		description = "require signatures"
	}
	return nil, s.setSigning(r, state.SetSigning{Require: &req.Required}, description)
}

// postSigningKey adds a key to those whose package signatures the mesh trusts.
func (s *signingAPI) postSigningKey(r *http.Request, body []byte) (any, error) {
	var req api.TrustRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	key, err := signature.ParseKey(req.Key)
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "trust key %s: %v", req.Name, err)
	}
	err = s.setSigning(r, state.SetSigning{Trust: &state.SigningKey{Name: req.Name, Key: key.String()}}, "trust key "+req.Name)
	if err != nil {
		return nil, err
	}
	return api.SigningKey{Name: req.Name, Kind: key.Kind(), ID: key.ID(), Key: key.String()}, nil
}

// deleteSigningKey removes a trusted signing key. Apps that were admitted with its signature keep running.
func (s *signingAPI) deleteSigningKey(r *http.Request, _ []byte) (any, error) {
	st, err := s.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	name, out := r.PathValue("name"), api.DistrustResponse{Apps: []string{}}
	if err := s.setSigning(r, state.SetSigning{Distrust: name}, "distrust key "+name); err != nil {
		return nil, err
	}
	for _, app := range st.Apps() {
		for _, key := range app.Signed { // order does not matter
			if st.SigningPolicy().TrustedKeyName(key) == name {
				out.Apps = append(out.Apps, app.Spec.Name)
				break
			}
		}
	}
	return out, nil
}

// postSignature stores a signature of a package. The leader verifies it itself, and fetches the
// package for that.
func (s *signingAPI) postSignature(r *http.Request, body []byte) (any, error) {
	d, err := digestInPath(r)
	if err != nil {
		return nil, err
	}
	var req api.SignatureRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	sig, err := signature.Parse([]byte(req.Signature))
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "sign package %s: %v", d.Short(), err)
	}

	st, err := s.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	key, waiting, err := s.findSigner(r, st.SigningPolicy(), sig, d, req.URL)
	if err != nil || waiting.Why != "" {
		return api.SignatureResponse{Digest: string(d), SignedBy: []string{}, Waiting: waiting.Why, Stuck: waiting.Stuck}, err
	}

	put := state.PutSignature{Digest: string(d), Key: key, Text: sig.String()}
	if _, err := commit(r, s.raft, state.Command{PutSignature: &put}); err != nil {
		return nil, err
	}
	s.log.Info("package is signed", "package", d.Short(), "key", st.SigningPolicy().TrustedKeyName(key))
	if node := s.raft.Node(); node != nil {
		st = node.State()
	}
	return api.SignatureResponse{Digest: string(d), SignedBy: st.SignedBy(string(d))}, nil
}

// findSigner returns the trusted key that signed the package. If the check needs the package and this host is still
// fetching it, findSigner returns the state of the fetch instead.
func (s *signingAPI) findSigner(
	r *http.Request, p state.SigningPolicy, sig signature.Signature, d artifact.Digest, url string,
) (string, packages.State, error) {
	keys := keysMatching(p, sig)
	if len(keys) == 0 {
		return "", packages.State{}, api.Errorf(api.CodeRejected,
			"sign package %s: key %s has made this signature, and this mesh does not trust it (ganglion artifact policy)", d.Short(), sig.KeyID())
	}

	for _, k := range keys {
		err := sig.Check(k, string(d), nil)
		if err == nil {
			return k.String(), packages.State{}, nil
		}
	}

	if st := s.fetchPackageToVerify(r.Context(), d, url); !st.Ready {
		return "", st, nil
	}
	release, err := acquireSlot(r, s.uploads)
	if err != nil {
		return "", packages.State{}, err
	}
	defer release()

	for _, k := range keys {
		c := packages.NewVerifyingReader(s.artifacts, d)
		err = sig.Check(k, string(d), c.Open)
		if (err == nil || errors.Is(err, signature.ErrBad)) && !c.MatchesDigest() {
			err = fmt.Errorf("%w: on host %s", artifact.ErrCorrupt, s.self.Name)
		}
		if err == nil {
			return k.String(), packages.State{}, nil
		}
	}

	if errors.Is(err, signature.ErrBad) {
		return "", packages.State{}, api.Errorf(api.CodeInvalid, "sign package %s: the signature by key %s is of something else; "+
			"sign the archive itself, or the line that ganglion artifact push prints", d.Short(), sig.KeyID())
	}
	return "", packages.State{}, api.Errorf(api.CodeRejected, "sign package %s: %v", d.Short(), err)
}

// keysMatching returns the trusted keys with the signature's key id. A minisign id proves nothing,
// and two keys may share one.
func keysMatching(p state.SigningPolicy, sig signature.Signature) (list []signature.Key) {
	for _, k := range p.Keys {
		if key, err := signature.ParseKey(k.Key); err == nil && key.ID() == sig.KeyID() {
			list = append(list, key)
		}
	}
	return list
}

// fetchPackageToVerify starts fetching a package to this host, and waits up to signWait for it.
func (s *signingAPI) fetchPackageToVerify(ctx context.Context, d artifact.Digest, url string) packages.State {
	ctx, cancel := context.WithTimeout(ctx, signWait)
	defer cancel()
	run := intent.Run{Artifact: string(d)}
	if url != "" {
		run = intent.Run{Artifact: url, Digest: string(d)}
	}
	for {
		changed := s.packages.Changed()
		st := s.packages.EnsureDownloaded(run)
		if st.Ready || st.Failed || st.Stuck || ctx.Err() != nil {
			return st
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// meshSigning summarises the policy for api.Mesh.
func meshSigning(p state.SigningPolicy) *api.MeshSigning {
	if len(p.Keys) == 0 {
		return nil
	}
	out := &api.MeshSigning{Required: p.Required}
	for _, k := range p.Keys {
		out.Keys = append(out.Keys, k.Name)
	}
	slices.Sort(out.Keys)
	return out
}
