//go:build linux

package main

import (
	"os"

	"github.com/ganglion-mesh/ganglion/agent/services/forward"
	"github.com/ganglion-mesh/ganglion/internal/resident"
)

// forwarderCommand makes this binary the forwarder of a host. It is not a command that users
// see.
const forwarderCommand = forward.Command

func runForwarder(dir string) int {
	resident.UnmapProgram()
	if forward.Run(dir, os.Stdout) != nil { // Run has written the reason
		return exitFailed
	}
	return 0
}
