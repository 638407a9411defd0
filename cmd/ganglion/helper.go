//go:build linux

package main

import (
	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo"
)

// runIfAgentSubprocess checks whether the agent launched this binary as one of its subprocesses, such as the log collector or a demo
// workload. If so, it runs that subprocess and never returns.
func runIfAgentSubprocess() {
	agent.RunHelper()
	demo.RunCopy()
}
