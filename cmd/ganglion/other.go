//go:build !linux

package main

// runIfAgentSubprocess returns at once: no agent runs on this system.
func runIfAgentSubprocess() {}
