package workload

import "context"

// Command is a user's command that runs in the environment of a copy, as with ganglion exec.
type Command struct {
	Argv []string
	Term string // the value of TERM for the command; empty means the copy's
	// Stdin, Stdout and Stderr are the command's streams. The caller closes them.
	Stdin, Stdout, Stderr Descriptor
	// Terminal is the path of the terminal behind the three streams, or empty. It becomes
	// the command's controlling terminal.
	Terminal string
}

// Descriptor is an open file, such as an *os.File.
type Descriptor interface{ Fd() uintptr }

// Attacher is an optional interface of a Driver that runs users' commands in the environment of its copies.
type Attacher interface {
	// Attach runs a command in the copy's environment, like Driver.Exec. The command gets its own resource limits, as high
	// as the copy's. When ctx ends, Attach kills the command and its descendants.
	Attach(ctx context.Context, spec Spec, c Command) (Exit, error)
}
