package topology

import (
	"slices"
	"strings"
)

// Rights describe what an operator may do. The zero value allows nothing.
//
// A token has either Grants, or the one grant that Can, Apps and Set describe. Release 0.6 knows only the second form. So
// beside Grants, the field Can is empty in a stored token, and "read" in what the leader sends to hosts.
type Rights struct {
	Can  Can      `json:"can"`
	Apps []string `json:"apps,omitempty"` // exact app names, sorted; without Apps, Set and Grants, the whole mesh is covered
	Set  string   `json:"set,omitempty"`  // a project that the rights cover; state.RightsIn expands it into Apps
	// Confined keeps the token's holder from gaining control of hosts. The token can neither create nor change apps with
	// privileged settings, such as host mounts.
	Confined bool    `json:"confined,omitempty"`
	Grants   []Grant `json:"grants,omitempty"`
	// Privileged lists the apps of the grants that a confined token may only read. state.RightsIn fills it in.
	Privileged []string `json:"privileged,omitempty"`
}

// NoApp is the placeholder in Rights.Apps when the rights cover no app. A host of an earlier release would read an
// empty list as the whole mesh.
const NoApp = "none/"

// GrantsAt returns the grants of at least a level, for both forms of rights.
func (r Rights) GrantsAt(need Can) []Grant {
	grants := slices.Clone(r.Grants)
	if len(grants) == 0 {
		grants = []Grant{{Can: r.Can, Project: r.Set, Apps: slices.Concat(r.Apps, r.Privileged)}}
	}
	return slices.DeleteFunc(grants, func(g Grant) bool { return !g.Can.Includes(need) })
}

// Highest returns the highest level of any grant.
func (r Rights) Highest() Can {
	highest := r.Can
	for _, g := range r.Grants {
		if !highest.Includes(g.Can) {
			highest = g.Can
		}
	}
	return highest
}

// At returns the rights for a request that needs a level: Covers, Holds and CoversProject then answer for that level. The
// rights must come from state.RightsIn.
func (r Rights) At(need Can) Rights {
	if !r.Scoped() {
		return r
	}
	var apps []string
	for _, g := range r.GrantsAt(need) {
		apps = append(apps, g.Apps...)
	}
	slices.Sort(apps)
	r.Apps = slices.DeleteFunc(slices.Compact(apps), func(app string) bool {
		return app == NoApp || need != CanRead && slices.Contains(r.Privileged, app)
	})
	if len(r.Apps) == 0 {
		r.Apps = []string{NoApp}
	}
	if len(r.Grants) > 0 {
		r.Can = need
	}
	return r
}

// Allows reports whether the rights grant the needed access level on the apps that they cover.
func (r Rights) Allows(need Can) bool { return r.Can.Includes(need) }

// Scoped reports whether the rights cover only some apps.
func (r Rights) Scoped() bool { return len(r.Apps) > 0 || r.HasProjects() }

// HasProjects reports whether the rights are for projects, and not for named apps or the whole mesh.
func (r Rights) HasProjects() bool { return r.Set != "" || len(r.Grants) > 0 }

// Unconfined reports whether the rights cover only some apps, but can change those that have rights on a host.
func (r Rights) Unconfined() bool {
	return r.Highest().Includes(CanOperate) && r.Scoped() && !r.Confined
}

// Covers reports whether the rights apply to an app. It looks only at the list of app names, which state.RightsIn fills in.
func (r Rights) Covers(app string) bool {
	return r.Can != "" && (!r.Scoped() || app != NoApp && slices.Contains(r.Apps, app))
}

// Holds reports whether the rights cover an app, or would cover it if it were not privileged.
func (r Rights) Holds(app string) bool {
	lists := func(g Grant) bool { return slices.Contains(g.Apps, app) }
	return r.Covers(app) || slices.Contains(r.Privileged, app) && slices.ContainsFunc(r.GrantsAt(r.Can), lists)
}

// CoversProject reports whether a grant names a project, which need not exist.
func (r Rights) CoversProject(project string) bool {
	return slices.ContainsFunc(r.GrantsAt(r.Can), func(g Grant) bool { return g.Matches(project) })
}

// Includes reports whether these rights cover every app that the other ones cover. Pass both exactly as they are stored
// in their tokens, without expanding projects into apps.
func (r Rights) Includes(other Rights) bool {
	if !r.Scoped() {
		return true
	}
	own := r.GrantsAt(CanRead)
	beyond := func(o Grant) bool { return !slices.ContainsFunc(own, func(g Grant) bool { return g.includesScope(o) }) }
	return other.Scoped() && (other.Confined || !r.Confined) && !slices.ContainsFunc(other.GrantsAt(CanRead), beyond)
}

// String returns the rights as in "read the whole mesh", "write web, db" or "write staging, read prod (confined)".
func (r Rights) String() string {
	text := string(r.Can) + " "
	switch apps := strings.Join(r.Apps, ", "); {
	case len(r.Grants) > 0:
		var grants []string
		for _, g := range r.Grants {
			grants = append(grants, string(g.Can)+" "+g.Project)
		}
		text = strings.Join(grants, ", ")
	case r.Set != "":
		text += "set " + r.Set
	case apps == "":
		text += "the whole mesh"
	case apps == NoApp:
		text += "no app at present"
	default:
		text += apps
	}
	if r.Confined {
		text += " (confined)"
	}
	return text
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
