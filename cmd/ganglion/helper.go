//go:build linux

package main

import "github.com/ganglion-mesh/ganglion/agent"

// runHelper does not return if an agent has started this binary as a helper process.
func runHelper() { agent.RunHelper() }
