package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/signature"
)

// signWait is how long the leader waits for a package to download before it verifies a signature. It must answer before a
// host that proxies the request times out. The client retries until the package has arrived.
const signWait = 5 * time.Second

// commitSigning commits a change of the policy.
func (ctl *Control) commitSigning(ctx context.Context, tx *transaction, c state.SetSigning, description string) error {
	if _, err := tx.commit(ctx, state.Command{SetSigning: &c}); err != nil {
		return err
	}
	ctl.log.Warn("the policy on signatures of packages was changed", "change", description, "by", tx.caller.Name())
	return nil
}

// getSigning answers with the policy on package signatures.
func (ctl *Control) getSigning(ctx context.Context, tx *transaction, _ None) (api.Signing, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return api.Signing{}, err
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

// setSigning sets whether packages must be signed.
func (ctl *Control) setSigning(ctx context.Context, tx *transaction, req api.SigningRequest) (None, error) {
	description := "make signatures optional"
	if req.Required {
		description = "require signatures"
	}
	return None{}, ctl.commitSigning(ctx, tx, state.SetSigning{Require: &req.Required}, description)
}

// trustKey adds a key to those whose package signatures the mesh trusts.
func (ctl *Control) trustKey(ctx context.Context, tx *transaction, req api.TrustRequest) (api.SigningKey, error) {
	key, err := signature.ParseKey(req.Key)
	if err != nil {
		return api.SigningKey{}, api.Errorf(api.CodeInvalid, "trust key %s: %v", req.Name, err)
	}
	err = ctl.commitSigning(ctx, tx, state.SetSigning{Trust: &state.SigningKey{Name: req.Name, Key: key.String()}}, "trust key "+req.Name)
	if err != nil {
		return api.SigningKey{}, err
	}
	return api.SigningKey{Name: req.Name, Kind: key.Kind(), ID: key.ID(), Key: key.String()}, nil
}

// distrustKey removes a trusted signing key. Apps that were admitted with its signature keep running.
func (ctl *Control) distrustKey(ctx context.Context, tx *transaction, name string) (api.DistrustResponse, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return api.DistrustResponse{}, err
	}
	name, out := name, api.DistrustResponse{Apps: []string{}}
	if err := ctl.commitSigning(ctx, tx, state.SetSigning{Distrust: name}, "distrust key "+name); err != nil {
		return api.DistrustResponse{}, err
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

// signPackage stores a signature of a package. The leader verifies it itself, and fetches the
// package for that.
func (ctl *Control) signPackage(ctx context.Context, tx *transaction, req Named[api.SignatureRequest]) (api.SignatureResponse, error) {
	d, err := parseDigest(req.Name)
	if err != nil {
		return api.SignatureResponse{}, err
	}
	sig, err := signature.Parse([]byte(req.Body.Signature))
	if err != nil {
		return api.SignatureResponse{}, api.Errorf(api.CodeInvalid, "sign package %s: %v", d.Short(), err)
	}

	st, err := tx.read(ctx)
	if err != nil {
		return api.SignatureResponse{}, err
	}
	key, waiting, err := ctl.findSigner(ctx, st.SigningPolicy(), sig, d, req.Body.URL)
	if err != nil || waiting.Why != "" {
		return api.SignatureResponse{Digest: string(d), SignedBy: []string{}, Waiting: waiting.Why, Stuck: waiting.Stuck}, err
	}

	put := state.PutSignature{Digest: string(d), Key: key, Text: sig.String()}
	if _, err := tx.commit(ctx, state.Command{PutSignature: &put}); err != nil {
		return api.SignatureResponse{}, err
	}
	ctl.log.Info("package is signed", "package", d.Short(), "key", st.SigningPolicy().TrustedKeyName(key))
	return api.SignatureResponse{Digest: string(d), SignedBy: tx.latest().SignedBy(string(d))}, nil
}

// findSigner returns the trusted key that signed the package. If the check needs the package and this host is still
// fetching it, findSigner returns the state of the fetch instead.
func (ctl *Control) findSigner(
	ctx context.Context, p state.SigningPolicy, sig signature.Signature, d artifact.Digest, url string,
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

	if st := ctl.fetchPackageToVerify(ctx, d, url); !st.Ready {
		return "", st, nil
	}
	release, err := acquireSlot(ctx, ctl.uploads, d)
	if err != nil {
		return "", packages.State{}, err
	}
	defer release()

	for _, k := range keys {
		c := packages.NewVerifyingReader(ctl.cfg.Artifacts, d)
		err = sig.Check(k, string(d), c.Open)
		if (err == nil || errors.Is(err, signature.ErrBad)) && !c.MatchesDigest() {
			err = fmt.Errorf("%w: on host %s", artifact.ErrCorrupt, ctl.self.Name)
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
func (ctl *Control) fetchPackageToVerify(ctx context.Context, d artifact.Digest, url string) packages.State {
	ctx, cancel := context.WithTimeout(ctx, signWait)
	defer cancel()
	run := intent.Run{Artifact: string(d)}
	if url != "" {
		run = intent.Run{Artifact: url, Digest: string(d)}
	}
	for {
		changed := ctl.cfg.Packages.Changed()
		st := ctl.cfg.Packages.EnsureDownloaded(run)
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
