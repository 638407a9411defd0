package workload

// Bind is a file or a directory of the host that a copy sees at a path of its own. Files of an app,
// volumes of other apps and directories of the host reach a driver in this form. Source exists
// when the copy starts.
type Bind struct {
	Source   string `json:"source"`
	Path     string `json:"path"`
	ReadOnly bool   `json:"read_only,omitempty"`
	// Fill gives an empty directory the files and the owner that the image has at Path.
	Fill bool `json:"fill,omitempty"`
}
