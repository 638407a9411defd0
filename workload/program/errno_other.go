//go:build !linux

package program

import "syscall"

// errBadLibrary stands for an error that only Linux has.
const errBadLibrary = syscall.ENOEXEC
