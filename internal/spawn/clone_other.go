//go:build linux && !amd64 && !arm64

package spawn

import "syscall"

// Supported reports whether this architecture can start scripts.
const Supported = false

func clone(*cloneArgs, uintptr, *call, *call, *failure) int { return -int(syscall.ENOSYS) }
