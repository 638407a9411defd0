//go:build !linux

package program

import "syscall"

// errBadLibrary replaces ELIBBAD, which only Linux has.
const errBadLibrary = syscall.ENOEXEC
