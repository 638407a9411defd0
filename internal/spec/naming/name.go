// Package naming turns the names that a project's files use into the names that the mesh has.
package naming

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// MeshName returns the name in the mesh for an app, a secret or a rule of a project: PROJECT-NAME. A name that would be too
// long ends in a hash.
func MeshName(project, name string) string {
	return FreeMeshName(project, name, func(string) bool { return false })
}

// FreeMeshName is MeshName, but also appends a hash if the name is taken.
func FreeMeshName(project, name string, taken func(string) bool) string {
	full := Sanitize(project + "-" + name)
	if syntax.CheckName(full) == nil && !taken(full) {
		return full
	}
	for identity := project + "/" + name; ; identity += "/" {
		if other := WithHashSuffix(full, identity); !taken(other) {
			return other
		}
	}
}

// HasPrefix reports whether a name in the mesh begins as those of a project do.
func HasPrefix(project, name string) bool {
	return project != "" && strings.HasPrefix(name, Sanitize(project)+"-")
}

var notInNames = lazyregexp.New(`[^a-z0-9]+`)

// Sanitize reduces text to the characters that ganglion allows in names. The result may be empty or too long.
func Sanitize(text string) string {
	return strings.Trim(notInNames().ReplaceAllString(strings.ToLower(text), "-"), "-")
}

// WithHashSuffix appends a short hash to a base name, as in shop-db-3fa9c1. The base is sanitized and shortened so that the
// result is a valid name.
func WithHashSuffix(base, hashInput string) string {
	sum := sha256.Sum256([]byte(hashInput))
	base = Sanitize(base)
	return strings.Trim(base[:min(len(base), syntax.MaxName-7)]+"-"+hex.EncodeToString(sum[:3]), "-")
}
