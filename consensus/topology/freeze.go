package topology

import "github.com/ganglion-mesh/ganglion/internal/lib/phrase"

// Frozen names what an operator's freeze covers.
type Frozen struct {
	Mesh bool     `json:"mesh,omitempty"`
	Apps []string `json:"apps,omitempty"` // empty if Mesh is set
}

// String returns a sentence that says what is frozen, and what that means for a plan.
func (f Frozen) String() string {
	if f.Mesh {
		return "The mesh is frozen: no copy moves or is updated until ganglion thaw."
	}
	n := len(f.Apps)
	return phrase.Plural(n, "App ", "Apps ") + phrase.List(f.Apps) + phrase.Plural(n, " is frozen: none of its", " are frozen: none of their") +
		" copies moves or is updated until ganglion thaw."
}
