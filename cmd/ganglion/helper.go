//go:build linux

package main

import (
	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo"
)

// runHelper does not return if an agent has started this binary as a helper process, or as the
// demo's app or live program.
func runHelper() {
	agent.RunHelper()
	demo.RunCopy()
}
