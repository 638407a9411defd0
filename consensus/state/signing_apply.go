package state

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// signingEditor changes the signing policy and stores signatures.
type signingEditor struct {
	state *State
	tx    *txn
}

func (ed *signingEditor) setPolicy(c SetSigning) *topology.Rejected {
	next, r := ed.state.keyring.policy, (*topology.Rejected)(nil)
	switch {
	case c.Require != nil && c.Trust == nil && c.Distrust == "":
		r = next.setRequired(*c.Require)
	case c.Trust != nil && c.Require == nil && c.Distrust == "":
		r = next.addTrustedKey(*c.Trust)
	case c.Distrust != "" && c.Require == nil && c.Trust == nil:
		r = next.removeTrustedKey(c.Distrust)
	default:
		r = reject(topology.RejectInvalid, "change the policy on signatures: exactly one change at a time")
	}
	if r != nil {
		return r
	}

	ed.recordPolicyChanges(ed.state.keyring.policy, next)
	if next.Required != ed.state.keyring.policy.Required {
		for e := range radix.Values(ed.state.hosts) {
			ed.tx.changedHosts[e.Name] = true // assignments include this setting
		}
	}
	ed.tx.changed = ed.tx.changed || next.Required != ed.state.keyring.policy.Required || !slices.Equal(next.Keys, ed.state.keyring.policy.Keys)
	ed.state.keyring.policy = next
	return nil
}

// recordPolicyChanges queues an event for each difference between the old and the new signing policy.
func (ed *signingEditor) recordPolicyChanges(before, after SigningPolicy) {
	ed.tx.queueSettingChangeEvent(SettingSignatures, before.requirementText(), after.requirementText())
	for _, k := range after.Keys {
		if before.TrustedKeyName(k.Key) != k.Name {
			ed.tx.queueSettingChangeEvent(SettingKeys, "", k.Name+" "+k.Key)
		}
	}
	for _, k := range before.Keys {
		if after.TrustedKeyName(k.Key) != k.Name {
			ed.tx.queueSettingChangeEvent(SettingKeys, k.Name+" "+k.Key, "")
		}
	}
}

func (ed *signingEditor) putSignature(c PutSignature) *topology.Rejected {
	switch {
	case !isDigest(c.Digest):
		return reject(topology.RejectInvalid, "sign package %.80q: not a valid digest", c.Digest)
	case c.Text == "" || len(c.Text) > maxSignature:
		return reject(topology.RejectInvalid, "sign package %s: the signature must have 1 to %d bytes", shortDigest(c.Digest), maxSignature)
	case ed.state.keyring.policy.TrustedKeyName(c.Key) == "":
		return reject(topology.RejectConflict, "sign package %s: the key that signed it is not trusted any more (ganglion artifact policy)", shortDigest(c.Digest))
	}

	if _, ok := ed.state.keyring.signatures.Get(signatureKey(c.Digest, c.Key)); ok {
		return nil // one valid signature per key is enough
	}
	if ed.state.keyring.signatures.Len() >= MaxSignatures && !ed.dropOldestUnusedSignature() {
		return reject(topology.RejectLimit, "sign package %s: apps name %d signed packages, the most that can be kept", shortDigest(c.Digest), MaxSignatures)
	}
	s := &Signature{Digest: c.Digest, Key: c.Key, Text: c.Text, Index: ed.tx.index}
	ed.state.keyring.signatures = ed.state.keyring.signatures.Insert(signatureKey(c.Digest, c.Key), s)
	ed.tx.changed = true
	return nil
}

// dropOldestUnusedSignature frees a slot by deleting the oldest signature that nothing needs, and reports whether it found
// one. A signature is needed while any stored version of an app uses its package, or while the mesh itself does.
func (ed *signingEditor) dropOldestUnusedSignature() bool {
	named := map[string]bool{}
	for e := range radix.Values(ed.state.apps) {
		for _, spec := range e.Versions { // order does not matter
			for _, digest := range packagesNeedingSignature(spec) {
				named[digest] = true
			}
		}
	}
	for _, p := range ed.state.AlwaysRetainedPackages() {
		named[packageDigest(p.Run())] = true
	}

	var oldest *Signature
	for s := range radix.Values(ed.state.keyring.signatures) {
		if !named[s.Digest] && (oldest == nil || s.Index < oldest.Index) {
			oldest = s
		}
	}
	if oldest == nil {
		return false
	}
	ed.state.keyring.signatures = ed.state.keyring.signatures.Delete(signatureKey(oldest.Digest, oldest.Key))
	return true
}

// requirementText returns "required" or "optional", as users write the policy.
func (p SigningPolicy) requirementText() string {
	if p.Required {
		return "required"
	}
	return "optional"
}

func (p *SigningPolicy) setRequired(required bool) *topology.Rejected {
	if required && len(p.Keys) == 0 {
		return reject(topology.RejectConflict, "require signatures: this mesh trusts no key yet, so that nothing could be applied; first ganglion artifact trust NAME KEY")
	}
	p.Required = required
	return nil
}

func (p *SigningPolicy) addTrustedKey(k SigningKey) *topology.Rejected {
	if err := syntax.CheckName(k.Name); err != nil {
		return reject(topology.RejectInvalid, "trust key: %v", err)
	}
	if k.Key == "" || len(k.Key) > maxSigningKey {
		return reject(topology.RejectInvalid, "trust key %s: it must have 1 to %d bytes", k.Name, maxSigningKey)
	}

	for _, old := range p.Keys {
		switch {
		case old == k:
			return nil
		case old.Name == k.Name:
			return reject(topology.RejectConflict, "trust key %s: another key has that name; first ganglion artifact distrust %s, or take another name", k.Name, k.Name)
		case old.Key == k.Key:
			return reject(topology.RejectConflict, "trust key %s: it is trusted already, as %s", k.Name, old.Name)
		}
	}

	if len(p.Keys) == MaxSigningKeys {
		return reject(topology.RejectLimit, "trust key %s: this mesh trusts %d keys, the limit; distrust one first", k.Name, MaxSigningKeys)
	}
	p.Keys = append(slices.Clone(p.Keys), k)
	slices.SortFunc(p.Keys, func(a, b SigningKey) int { return cmp.Compare(a.Name, b.Name) })
	return nil
}

func (p *SigningPolicy) removeTrustedKey(name string) *topology.Rejected {
	i := slices.IndexFunc(p.Keys, func(k SigningKey) bool { return k.Name == name })
	switch {
	case i < 0:
		return reject(topology.RejectUnknown, "distrust key %q: this mesh trusts no key of that name (ganglion artifact policy)", name)
	case p.Required && len(p.Keys) == 1:
		return reject(topology.RejectConflict, "distrust key %s: it is the last one, and signatures are required, "+
			"so that nothing could be applied any more; first trust another, or ganglion artifact policy optional", name)
	}
	p.Keys = slices.Delete(slices.Clone(p.Keys), i, i+1)
	if len(p.Keys) == 0 {
		p.Keys = nil // like a policy that was never set, so that equal states have equal snapshots
	}
	return nil
}
