//go:build !linux

package main

// runHelper returns at once: no agent runs on this system.
func runHelper() {}
