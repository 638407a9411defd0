package state

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// Limits of stored keys and signatures.
const (
	MaxSigningKeys = 64
	MaxSignatures  = 4096

	maxSigningKey = 1 << 10 // bytes of a public key
	maxSignature  = 8 << 10 // bytes of a signature
)

// SigningPolicy is the mesh's policy on package signatures. It is checked when an apply adds or
// changes an app, and on a rollback to a version other than the stable one. An admitted
// package stays admitted: restarts, moves, recovery and automatic rollbacks are not checked.
type SigningPolicy struct {
	Required bool         `json:"required,omitempty"` // a package must be signed by one of Keys
	Keys     []SigningKey `json:"keys,omitempty"`     // the currently trusted keys, sorted by name
}

// SigningKey is a public key whose signatures count.
type SigningKey struct {
	Name string `json:"name"`
	Key  string `json:"key"` // the public key as one line of text, which only the proposing agent parses
}

// Signature is a package signature that was valid when it was stored.
type Signature struct {
	Digest string `json:"digest"`
	Key    string `json:"key"`  // the signer, as in SigningKey.Key
	Text   string `json:"text"` // the output of the signing tool
	Index  uint64 `json:"index"`
}

// SetSigning changes the policy: exactly one of Require, Trust and Distrust is set.
type SetSigning struct {
	Require  *bool       `json:"require,omitempty"`
	Trust    *SigningKey `json:"trust,omitempty"`
	Distrust string      `json:"distrust,omitempty"` // name of a key
}

// PutSignature stores a signature. The proposer has verified it, because voters do not have
// the package.
type PutSignature struct {
	Digest string `json:"digest"`
	Key    string `json:"key"`
	Text   string `json:"text"`
}

// SigningPolicy returns the policy on signatures of packages.
func (s *State) SigningPolicy() SigningPolicy { return s.keyring.policy }

// TrustedKeyName returns the name of a trusted key, or "" if the key is not trusted.
func (p SigningPolicy) TrustedKeyName(key string) string {
	for _, k := range p.Keys {
		if k.Key == key {
			return k.Name
		}
	}
	return ""
}

// keyNames returns the names of the trusted keys, separated by commas.
func (p SigningPolicy) keyNames() string {
	var list []string
	for _, k := range p.Keys {
		list = append(list, k.Name)
	}
	return strings.Join(list, ", ")
}

// SignedBy returns the names of the currently trusted keys that have signed a package.
func (s *State) SignedBy(digest string) []string {
	var list []string
	for sig := range entriesOfAppOrHost(s.keyring.signatures, digest) {
		if name := s.keyring.policy.TrustedKeyName(sig.Key); name != "" {
			list = append(list, name)
		}
	}
	slices.Sort(list)
	return list
}

// SignaturesOf returns the signatures of a package by the keys that are trusted now.
func SignaturesOf(s *State, digest string) (texts []string) {
	for sig := range entriesOfAppOrHost(s.keyring.signatures, digest) {
		if s.keyring.policy.TrustedKeyName(sig.Key) != "" {
			texts = append(texts, sig.Text)
		}
	}
	return texts
}

// keyring holds the signing policy and the signatures, and decides which packages are admitted.
type keyring struct {
	policy     SigningPolicy
	signatures radix.Tree[*Signature] // by signatureKey
}

// trustedKeyThatSignedAll returns a trusted key that has signed all of the packages, or "". If several have, it returns the one whose
// name sorts first.
func (kr *keyring) trustedKeyThatSignedAll(digests ...string) string {
	for _, k := range kr.policy.Keys {
		if kr.hasSignedAll(k.Key, digests) {
			return k.Key
		}
	}
	return ""
}

func (kr *keyring) hasSignedAll(key string, digests []string) bool {
	return len(digests) > 0 && !slices.ContainsFunc(digests, func(digest string) bool {
		_, ok := kr.signatures.Get(signatureKey(digest, key))
		return !ok
	})
}

// packageDigest returns the digest of the image or artifact that an app runs, or "" if it has neither.
func packageDigest(run intent.Run) string {
	if run.Image != "" || strings.HasPrefix(run.Artifact, "https://") {
		return run.Digest
	}
	return run.Artifact
}

// refuseUnsigned returns a Refusal for each package of a version that the policy does not admit.
func (kr *keyring) refuseUnsigned(spec intent.App) (list []topology.Refusal) {
	if !kr.policy.Required {
		return nil
	}
	digests := packagesNeedingSignature(spec)
	for _, digest := range digests {
		if kr.trustedKeyThatSignedAll(digest) == "" {
			list = append(list, topology.Refusal{App: spec.Name, Package: digest, Reason: fmt.Sprintf(
				"package %s is not signed by a key that this mesh trusts (%s), and signatures are required; sign it and say ganglion artifact sign %s --signature FILE",
				shortDigest(digest), kr.policy.keyNames(), digest)})
		}
	}
	if list == nil && len(digests) > 1 && kr.trustedKeyThatSignedAll(digests...) == "" {
		return []topology.Refusal{{App: spec.Name, Reason: "its packages are signed by different keys; sign all of these with one key: " + strings.Join(digests, " ")}}
	}
	return list
}

func isDigest(s string) bool { return len(s) == len("sha256:")+64 && strings.HasPrefix(s, "sha256:") }

func shortDigest(digest string) string { return digest[:min(len(digest), len("sha256:")+12)] }

// needsPolicyCheck reports whether applying an app adds, changes or retries it. Only then is its
// package checked.
func (s *State) needsPolicyCheck(spec intent.App) bool {
	e, ok := s.apps.Get([]byte(spec.Name))
	return !ok || !sameEncoding(e.Spec, spec) || e.TriesAgain()
}

// updatedSignersByVersion returns the map a.Signed, plus an entry for the trusted key that has signed the given version. It returns
// the map unchanged if signatures are optional or there is no such key.
func (kr *keyring) updatedSignersByVersion(a App, version string) map[string]string {
	key := ""
	if kr.policy.Required {
		key = kr.trustedKeyThatSignedAll(packagesNeedingSignature(a.Versions[version])...)
	}
	if key == "" || a.Signed[version] == key {
		return a.Signed
	}
	signed := maps.Clone(a.Signed)
	if signed == nil {
		signed = map[string]string{}
	}
	signed[version] = key
	return signed
}

// signatureKey returns the key under which a signature is stored. The package's digest comes first, so that a prefix scan
// finds all signatures of one package.
func signatureKey(digest, key string) []byte { return []byte(digest + "\x00" + key) }

// signaturesFor returns, for each signed package, the signature that was checked when its app was deployed.
func (kr *keyring) signaturesFor(packages []Package) []Signature {
	var list []Signature
	for _, p := range packages {
		if p.Key == "" {
			continue
		}
		if sig, ok := kr.signatures.Get(signatureKey(packageDigest(p.Run()), p.Key)); ok && !slices.Contains(list, *sig) {
			list = append(list, *sig)
		}
	}
	return list
}

// SignatureToVerify tells a host which signature to verify before it runs a package. The result is nil if the app was deployed while
// signatures were optional. An error means that the package must not run. Either its signature is missing, or signatures are
// required and no app on this host uses the package.
func (h HostAssignments) SignatureToVerify(digest string) (*Signature, error) {
	named := false
	for _, p := range h.Packages {
		if packageDigest(p.Run()) != digest {
			continue
		}
		named = true
		if p.Key == "" {
			continue
		}
		for _, sig := range h.Signatures {
			if sig.Digest == digest && sig.Key == p.Key {
				return &sig, nil
			}
		}
		return nil, fmt.Errorf("package %s was admitted by a signature that host %s has not received", shortDigest(digest), h.Host)
	}
	if !named && h.SignaturesRequired {
		return nil, fmt.Errorf("package %s: signatures are required, and no app on host %s names it", shortDigest(digest), h.Host)
	}
	return nil, nil
}

// versionsWithStoredSignature filters the Signed map of a restored app down to the versions whose signatures are in the keyring.
func (kr *keyring) versionsWithStoredSignature(a App) map[string]string {
	var signed map[string]string
	for _, version := range slices.Sorted(maps.Keys(a.Signed)) {
		if kr.hasSignedAll(a.Signed[version], packagesNeedingSignature(a.Versions[version])) {
			if signed == nil {
				signed = map[string]string{}
			}
			signed[version] = a.Signed[version]
		}
	}
	return signed
}

// all lists all signatures by package and key.
func (kr *keyring) all() []Signature {
	var list []Signature
	for sig := range radix.Values(kr.signatures) {
		list = append(list, *sig)
	}
	return list
}
