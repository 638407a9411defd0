//go:build linux && (amd64 || arm64)

package spawn

// Supported reports whether this architecture can run a Script of system calls in a child process.
const Supported = true

// clone calls clone3(2) or clone(2), and returns the child's pid or the negative errno. The child runs an array of system
// calls, beginning at firstCall. If one fails, the child records the error in f and continues at onFailure.
func clone(trap, a0, a1, a2 uintptr, firstCall, onFailure *call, f *failure) int
