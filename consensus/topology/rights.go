package topology

import (
	"slices"
	"strings"
)

// Can is an operator's access level: read or write.
type Can string

// Values of Can. CanWrite includes CanRead.
const (
	CanRead  Can = "read"
	CanWrite Can = "write"
)

// Rights describe what an operator may do. The zero value allows nothing.
type Rights struct {
	Can  Can      `json:"can"`
	Apps []string `json:"apps,omitempty"` // exact app names, sorted; if Apps and Set are empty, the whole mesh is covered
	Set  string   `json:"set,omitempty"`  // a set of apps that the rights cover; RightsOf expands it into Apps
	// Confined keeps the token's holder from gaining control of hosts. The token can neither create nor access apps with
	// privileged settings, such as host mounts.
	Confined bool `json:"confined,omitempty"`
}

// NoApp is the placeholder in Rights.Apps when the rights cover no app. A host of an earlier release would read an
// empty list as the whole mesh.
const NoApp = "none/"

// Allows reports whether the rights grant the needed access level on the apps that they cover.
func (r Rights) Allows(need Can) bool {
	return r.Can == CanWrite && need != "" || r.Can == CanRead && need == CanRead
}

// Scoped reports whether the rights cover only some apps.
func (r Rights) Scoped() bool { return len(r.Apps) > 0 || r.Set != "" }

// Unconfined reports whether the rights cover only some apps, but can give those apps rights on a host.
func (r Rights) Unconfined() bool { return r.Can == CanWrite && r.Scoped() && !r.Confined }

// Covers reports whether the permissions apply to an app. It looks only at the list of app names. For a token that is
// limited to a project, call Rights.In first to fill that list.
func (r Rights) Covers(app string) bool {
	return r.Can != "" && (!r.Scoped() || app != NoApp && slices.Contains(r.Apps, app))
}

// Includes reports whether these permissions cover every app that the other ones cover. Pass both exactly as they are stored
// in their tokens, without expanding projects into apps.
func (r Rights) Includes(other Rights) bool {
	if !r.Scoped() {
		return true
	}
	beyond := func(app string) bool { return !r.Covers(app) }
	return other.Scoped() && (other.Confined || !r.Confined) && other.Set == r.Set && !slices.ContainsFunc(other.Apps, beyond)
}

// String returns the rights as in "read the whole mesh", "write web, db" or "write set shop (confined)".
func (r Rights) String() string {
	scope := strings.Join(r.Apps, ", ")
	switch {
	case r.Set != "":
		scope = "set " + r.Set
	case scope == "":
		scope = "the whole mesh"
	case scope == NoApp:
		scope = "no app at present"
	}
	if r.Confined {
		scope += " (confined)"
	}
	return string(r.Can) + " " + scope
}

// Boundary says how strictly the mesh limits a less trusted party. It is the value of two settings: "workers" limits which
// apps run on worker hosts, and "confined_reach" limits app-scoped operator tokens.
type Boundary string

// Values of Boundary.
const (
	BoundaryAny   Boundary = "any"    // no further restriction; the default
	BoundaryOptIn Boundary = "opt-in" // a worker gets only apps that allow it
	BoundaryOwn   Boundary = "own"    // an operator limited to some apps cannot make them depend on other apps
)

// Boundaries holds two security settings of the mesh. One limits which apps may run on worker hosts. The other limits what
// operators with app-scoped tokens may refer to. In a command, an empty field leaves its setting unchanged.
type Boundaries struct {
	Workers       Boundary `json:"workers,omitempty"`
	ConfinedReach Boundary `json:"confined_reach,omitempty"`
}
