package intent

// Mount is a directory or a file of the host. Its key in App.Mounts is the path at which the copy
// sees it. A copy runs only on a host that has it, and whose agent.hcl allows it.
type Mount struct {
	Host     string `json:"host"` // an absolute path
	ReadOnly bool   `json:"read_only,omitempty"`
	Optional bool   `json:"optional,omitempty"` // a host that lacks it runs the copy without it
}

// MaxMounts is how many paths of the host an app may mount.
const MaxMounts = 32
