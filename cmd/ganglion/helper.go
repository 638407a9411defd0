//go:build linux

package main

import (
	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo"
)

// runHelper runs this binary as a helper process, or as the demo's app or live program, if an agent has started it in that
// role. In that case it does not return.
func runHelper() {
	agent.RunHelper()
	demo.RunCopy()
}
