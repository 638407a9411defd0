package topology

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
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

// noApp is the placeholder in Rights.Apps when the rights cover no app. A host of an earlier release would read an
// empty list as the whole mesh.
const noApp = "none/"

// RightsOf returns the effective permissions of an operator's token. If the token is limited to a project, that is expanded
// into the project's current apps.
func RightsOf(s *State, t PutToken) Rights { return t.limitsAndUsage().Rights.In(s) }

// In resolves the permissions to an explicit list of the apps that they currently cover. An empty list would mean "all
// apps". So if no app is covered, the list holds one dummy entry that cannot match any app.
func (r Rights) In(s *State) Rights {
	if !r.Scoped() {
		return r
	}
	withheld := r.Withheld(s)
	r.Apps = slices.DeleteFunc(r.listedApps(s), func(app string) bool { return withheld[app] != "" })
	if len(r.Apps) == 0 {
		r.Apps = []string{noApp}
	}
	return r
}

// listedApps returns the apps in the token's scope: those named explicitly, plus all apps of the project named in r.Set.
func (r Rights) listedApps(s *State) []string {
	apps := slices.Clone(r.Apps)
	if r.Set != "" {
		for a := range radix.Values(s.apps) {
			if a.Set == r.Set {
				apps = append(apps, a.Spec.Name)
			}
		}
	}
	return apps
}

// Withheld returns the apps that are in a confined token's scope, but are off limits because they are privileged. It maps
// each app's name to the privileged setting. Anyone who can deploy such an app, or run a command in it, gains its access to
// the host.
func (r Rights) Withheld(s *State) (reasonByApp map[string]string) {
	if !r.Confined {
		return nil
	}
	reasonByApp = map[string]string{}
	for _, name := range r.listedApps(s) {
		a, _ := s.App(name)
		for _, version := range runnableVersions(s, a) {
			if spec, kept := a.Versions[version]; kept {
				spec.Name, spec.Reflexes = name, a.Spec.Reflexes // reflex rules are not versioned, so check the app's current ones
				if right, privileged := FindPrivilegedSetting(s, spec, nil); privileged {
					reasonByApp[name] = cmp.Or(reasonByApp[name], right.String())
				}
			}
		}
	}
	return reasonByApp
}

// Allows reports whether the rights grant the needed access level on the apps that they cover.
func (r Rights) Allows(need Can) bool {
	return r.Can == CanWrite && need != "" || r.Can == CanRead && need == CanRead
}

// Scoped reports whether the rights cover only some apps.
func (r Rights) Scoped() bool { return len(r.Apps) > 0 || r.Set != "" }

// Covers reports whether the permissions apply to an app. It looks only at the list of app names. For a token that is
// limited to a project, call Rights.In first to fill that list.
func (r Rights) Covers(app string) bool {
	return r.Can != "" && (!r.Scoped() || app != noApp && slices.Contains(r.Apps, app))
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

// check returns the first error in the rights of an operator's token. It does not validate the names of apps and sets.
func (r Rights) check() error {
	switch {
	case !r.Allows(CanRead):
		return fmt.Errorf("can %.80q: want %s or %s", r.Can, CanRead, CanWrite)
	case len(r.Apps) > MaxTokenApps:
		return fmt.Errorf("%d apps, the limit is %d", len(r.Apps), MaxTokenApps)
	case len(r.Apps) > 0 && r.Set != "":
		return errors.New("a token is for apps or for a set; keep one of the two")
	case r.Confined && (r.Can != CanWrite || !r.Scoped()):
		return errors.New("a confined token can write, and names its apps or its set")
	}
	return nil
}

// String returns the rights as in "read the whole mesh", "write web, db" or "write set shop (confined)".
func (r Rights) String() string {
	scope := strings.Join(r.Apps, ", ")
	switch {
	case r.Set != "":
		scope = "set " + r.Set
	case scope == "":
		scope = "the whole mesh"
	case scope == noApp:
		scope = "no app at present"
	}
	if r.Confined {
		scope += " (confined)"
	}
	return string(r.Can) + " " + scope
}
