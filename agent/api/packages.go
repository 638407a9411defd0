package api

// Artifact is one line of GET /v1/artifacts: a package somewhere in the mesh.
type Artifact struct {
	Digest string   `json:"digest"`
	Name   string   `json:"name"`  // the package's name when it was pushed; empty if not known
	Size   int64    `json:"size"`  // size of the package in bytes
	Hosts  []string `json:"hosts"` // hosts that have the whole package
	Apps   []string `json:"apps"`  // apps that use the package in any version that the mesh still keeps

	SignedBy []string `json:"signed_by"` // names of the currently trusted keys that signed it
}

// ArtifactSpread answers POST /v1/artifacts/{digest}/spread with the hosts known to have
// the package.
type ArtifactSpread struct {
	Digest string   `json:"digest"`
	Hosts  []string `json:"hosts"`
}

// ArtifactPrune is the body of POST /v1/artifacts/prune.
type ArtifactPrune struct {
	All bool `json:"all,omitempty"` // also remove the packages of the previous version, the default target of a rollback
}

// ArtifactPruned is one host's answer to an ArtifactPrune.
type ArtifactPruned struct {
	Host  string `json:"host"`
	Freed int64  `json:"freed"`           // disk space freed, in bytes
	Error string `json:"error,omitempty"` // error that kept the host from removing some of the unused packages
}

// LocalArtifact is one line of GET /v1/local/artifacts: a package on one host.
type LocalArtifact struct {
	Digest   string `json:"digest"`
	Name     string `json:"name"`
	Size     int64  `json:"size"`     // bytes of the package; 0 if only the unpacked files are left
	Unpacked int64  `json:"unpacked"` // bytes of the unpacked files
	Pinned   bool   `json:"pinned"`   // a copy, or an app version in the history, needs the package
	// PushedBy lists the ids of the tokens for some apps that have sent the content to this host.
	PushedBy []string `json:"pushed_by,omitempty"`
}
