// Package spawn starts a process that runs a list of system calls before its exec, like the file actions of posix_spawn(3).
// Package syscall offers only a fixed set of such steps, without mount. A mount is needed because the /proc of a new PID
// namespace can be mounted only from inside that namespace.
//
// The child shares the memory of its parent until the exec. It therefore runs no Go code, but a
// loop of a few instructions that uses no stack. That loop exists for amd64 and arm64.
package spawn
