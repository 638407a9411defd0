package intent

// The values of Run.Seccomp.
const (
	SeccompDefault    = "default"    // Docker's default profile
	SeccompUnconfined = "unconfined" // no filter
)

// Tmpfs is a directory of a copy that lies in memory, and is empty at each start.
type Tmpfs struct {
	Path string `json:"path"`
	Size Bytes  `json:"size,omitempty"` // 0: the kernel's default, half of the host's memory
	Mode string `json:"mode,omitempty"` // octal; default 1777
	Exec bool   `json:"exec,omitempty"` // programs in it may be executed
}
