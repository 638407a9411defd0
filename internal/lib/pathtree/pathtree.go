// Package pathtree compares paths by their text.
package pathtree

import "strings"

// Within reports whether a clean path is dir or lies below it.
func Within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}
