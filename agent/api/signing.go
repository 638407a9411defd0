package api

// Signing is the answer of GET /v1/signing: the keys whose package signatures the mesh trusts, and whether a package
// must be signed.
type Signing struct {
	Required bool         `json:"required"`
	Keys     []SigningKey `json:"keys"` // the trusted keys, sorted by name
}

// SigningKey is a public key that the mesh trusts.
type SigningKey struct {
	Name string `json:"name"`
	Kind string `json:"kind"` // minisign or ssh-ed25519
	ID   string `json:"id"`   // the id that the signing tool shows
	Key  string `json:"key"`  // the public key, as one line of text
}

// SigningRequest changes whether packages must be signed.
type SigningRequest struct {
	Required bool `json:"required"`
}

// TrustRequest adds a key: the content of minisign.pub, or a line ssh-ed25519 AAAA….
type TrustRequest struct {
	Name string `json:"name"`
	Key  string `json:"key"`
}

// DistrustResponse is the answer of DELETE /v1/signing/keys/{name}. It lists the apps that have a version, current or in
// their history, which the key had signed. They keep running.
type DistrustResponse struct {
	Apps []string `json:"apps"`
}

// SignatureRequest submits a signature of a package.
type SignatureRequest struct {
	Signature string `json:"signature"`     // the file that minisign -S or ssh-keygen -Y sign wrote
	URL       string `json:"url,omitempty"` // where to fetch the package if no host has it
}

// SignatureResponse answers POST /v1/artifacts/{digest}/signatures. If Waiting is set,
// nothing is decided yet: ask again. Stuck means that there is no progress.
type SignatureResponse struct {
	Digest   string   `json:"digest"`
	SignedBy []string `json:"signed_by"`
	Waiting  string   `json:"waiting,omitempty"`
	Stuck    bool     `json:"stuck,omitempty"`
}

// MeshSigning is the signing policy in GET /v1/mesh; nil if no key is trusted.
type MeshSigning struct {
	Required bool     `json:"required"`
	Keys     []string `json:"keys"` // names of the trusted keys
}
