//go:build linux && (amd64 || arm64)

package spawn

// Supported reports whether this architecture can run a Script of system calls in a child process.
const Supported = true

// clone calls clone3(2) or clone(2), and returns the child's pid or the negative errno. The child runs the array of system
// calls that begins at the pointer first. When a call fails, the child records that in f and jumps to the call onFailure.
func clone(trap, a0, a1, a2 uintptr, first, onFailure *call, f *failure) int
