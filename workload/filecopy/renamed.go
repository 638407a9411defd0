package filecopy

import (
	"io"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use TarJoiner.
type Joiner = TarJoiner

// Deprecated: Use FirstEntryName.
func NameOf(p string) string { return FirstEntryName(p) }

// Deprecated: Use NewTarJoiner.
func NewJoiner(w io.Writer) *TarJoiner { return NewTarJoiner(w) }

// Deprecated: Use FileChecksums.
func Sums(r io.Reader) (map[string]string, error) { return FileChecksums(r) }
