//go:build !linux

package senses

// Meter measures copies on request.
type Meter struct{}

// Read returns nothing: only Linux runs copies.
func (*Meter) Read([]Instance) []Reading { return nil }
