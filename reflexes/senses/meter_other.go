//go:build !linux

package senses

import "iter"

// measure yields nothing: only Linux runs copies.
func measure([]Copy) iter.Seq2[Copy, Reading] { return func(func(Copy, Reading) bool) {} }
