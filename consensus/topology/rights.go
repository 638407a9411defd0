package topology

import (
	"slices"
	"strings"
)

// Can is the extent of an operator's rights.
type Can string

// Values of Can. CanWrite includes CanRead.
const (
	CanRead  Can = "read"
	CanWrite Can = "write"
)

// Rights describe what an operator may do. The zero value allows nothing.
type Rights struct {
	Can  Can      `json:"can"`
	Apps []string `json:"apps,omitempty"` // sorted, matched by exact name; none: the whole mesh
}

// Allows reports whether the rights include need, for the apps that they cover.
func (r Rights) Allows(need Can) bool {
	return r.Can == CanWrite && need != "" || r.Can == CanRead && need == CanRead
}

// Scoped reports whether the rights cover only named apps.
func (r Rights) Scoped() bool { return len(r.Apps) > 0 }

// Covers reports whether the rights apply to an app.
func (r Rights) Covers(app string) bool {
	return r.Can != "" && (!r.Scoped() || slices.Contains(r.Apps, app))
}

// String returns the rights as in "read the whole mesh" or "write web, db".
func (r Rights) String() string {
	if !r.Scoped() {
		return string(r.Can) + " the whole mesh"
	}
	return string(r.Can) + " " + strings.Join(r.Apps, ", ")
}
