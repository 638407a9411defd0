package peerapi

// ArtifactFetch answers POST /v1/local/artifacts/{digest}/fetch with the state of the
// fetch.
type ArtifactFetch struct {
	Have   bool   `json:"have"`
	Failed bool   `json:"failed,omitempty"` // the package cannot be fetched as declared
	Stuck  bool   `json:"stuck,omitempty"`  // the last try failed
	Why    string `json:"why,omitempty"`
}
