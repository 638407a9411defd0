//go:build !linux

package senses

// Standard returns the senses that every host has. On systems other than Linux there are none.
func Standard(StandardConfig) ([]Sense, error) { return nil, nil }
