//go:build !linux

package senses

// Standard returns the built-in senses. On systems other than Linux there are none.
func Standard(StandardConfig) ([]Sense, error) { return nil, nil }
