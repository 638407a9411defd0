// Package spawn starts a process that runs a list of system calls before its exec, as the file
// actions of posix_spawn(3) do. Package syscall offers a fixed set of such steps, and a mount is
// not among them. Only a process of a new PID namespace can mount that namespace's /proc.
//
// The child shares the memory of its parent until the exec. It therefore runs no Go code, but a
// loop of a few instructions that uses no stack. That loop exists for amd64 and arm64.
package spawn
