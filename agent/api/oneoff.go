package api

// RunStart is the first frame of a one-off command. If Command is empty, the app's own command runs.
type RunStart struct {
	ExecStart
	Env  map[string]string `json:"env,omitempty"`  // added to the app's environment
	User string            `json:"user,omitempty"` // replaces the user of an image
	// Entrypoint, unless nil, replaces the entrypoint of an image. An empty string removes it.
	Entrypoint *string `json:"entrypoint,omitempty"`
}
