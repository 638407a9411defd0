package topology

import (
	"slices"
	"strings"
)

// Can is an operator's access level.
type Can string

// Values of Can. Each includes those before it.
const (
	CanRead    Can = "read"
	CanOperate Can = "operate" // may stop, start, restart, scale and roll back, but declares nothing
	CanWrite   Can = "write"
)

// Includes reports whether c is the level need, or a higher one. An unknown level includes nothing, and is included in none.
func (c Can) Includes(need Can) bool {
	levels := []Can{CanRead, CanOperate, CanWrite}
	needed := slices.Index(levels, need)
	return needed >= 0 && slices.Index(levels, c) >= needed
}

// Grant gives an access level on a project.
type Grant struct {
	Can Can `json:"can"`
	// Project is the name of a project. With a final *, it stands for all projects whose names begin with the text before it.
	Project string `json:"project"`
	// Apps lists the apps that the grant covers at present. The leader fills it in; a request for a token leaves it empty.
	Apps []string `json:"apps,omitempty"`
}

// Matches reports whether the grant is for a project.
func (g Grant) Matches(project string) bool {
	if prefix, isPattern := strings.CutSuffix(g.Project, "*"); isPattern {
		return project != "" && strings.HasPrefix(project, prefix)
	}
	return project != "" && project == g.Project
}

// String returns the grant as users type it, such as "write:pr-*".
func (g Grant) String() string { return string(g.Can) + ":" + g.Project }

// includesScope reports whether the grant is for all projects and apps of another one, at whatever level.
func (g Grant) includesScope(other Grant) bool {
	beyond := func(app string) bool { return !slices.Contains(g.Apps, app) }
	return (other.Project == "" || g.Matches(other.Project)) && !slices.ContainsFunc(other.Apps, beyond)
}
