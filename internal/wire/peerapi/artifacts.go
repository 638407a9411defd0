package peerapi

// LocalArtifact is one line of GET /v1/local/artifacts: a package on one host.
type LocalArtifact struct {
	Digest   string `json:"digest"`
	Name     string `json:"name"`
	Size     int64  `json:"size"`     // bytes of the package; 0 if only the unpacked files are left
	Unpacked int64  `json:"unpacked"` // bytes of the unpacked files
	Pinned   bool   `json:"pinned"`   // a copy, or an app version in the history, needs the package
}

// ArtifactFetch answers POST /v1/local/artifacts/{digest}/fetch with the state of the
// fetch.
type ArtifactFetch struct {
	Have   bool   `json:"have"`
	Failed bool   `json:"failed,omitempty"` // the package cannot be fetched as declared
	Stuck  bool   `json:"stuck,omitempty"`  // the last try failed
	Why    string `json:"why,omitempty"`
}
