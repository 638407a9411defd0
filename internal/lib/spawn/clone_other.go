//go:build linux && !amd64 && !arm64

package spawn

import "syscall"

// Supported reports whether this architecture can run a Script of system calls in a child process.
const Supported = false

func clone(_, _, _, _ uintptr, _, _ *call, _ *failure) int { return -int(syscall.ENOSYS) }

func initAddress() *[initSize]byte { return new([initSize]byte) }
