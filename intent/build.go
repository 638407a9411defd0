package intent

// Build makes the image of an app on the client, with docker, podman or buildah. Run.Image is the
// name of the result. apply removes Build, so the mesh never stores it.
type Build struct {
	Context    string            `json:"context"`              // a local directory, or what else the builder takes
	Dockerfile string            `json:"dockerfile,omitempty"` // relative to Context; default: the builder's
	Inline     string            `json:"inline,omitempty"`     // the text of a Dockerfile
	Target     string            `json:"target,omitempty"`     // a stage
	Args       map[string]string `json:"args,omitempty"`
	Options    []string          `json:"options,omitempty"` // more words for the builder: --no-cache
}
