//go:build !linux

package senses

// Meter measures the CPU and memory use of copies on request. It works only on Linux.
type Meter struct{}

// Read returns nothing: only Linux runs copies.
func (*Meter) Read([]Instance) []Reading { return nil }
