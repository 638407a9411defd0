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
	// Confined takes every app with extra access to hosts (a HostRight) out of the token's rights. The token cannot
	// declare such an app either.
	Confined bool `json:"confined,omitempty"`
}

// noApp is the placeholder in Rights.Apps when the rights cover no app. A host of an earlier release would read an
// empty list as the whole mesh.
const noApp = "none/"

// RightsOf returns the rights of an operator's token with the apps that they cover now.
func RightsOf(s *State, t PutToken) Rights { return t.terms().Rights.In(s) }

// In returns the rights with Apps set to the apps that they cover in state s. If they cover none, Apps holds a
// placeholder with a slash, which is not an app name.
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

// listedApps returns the apps that the rights list, and the apps of their set.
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

// Withheld returns the apps that confined rights exclude, each with the field that causes the exclusion. Anyone who
// deploys such an app, or runs a command in it, would gain the app's access to hosts.
func (r Rights) Withheld(s *State) (causes map[string]string) {
	if !r.Confined {
		return nil
	}
	causes = map[string]string{}
	for _, name := range r.listedApps(s) {
		a, _ := s.App(name)
		for _, version := range runnableVersions(s, a) {
			if spec, kept := a.Versions[version]; kept {
				spec.Name, spec.Reflexes = name, a.Spec.Reflexes // reflexes belong to no version
				if right, has := HostRightOf(s, spec, nil); has {
					causes[name] = cmp.Or(causes[name], right.String())
				}
			}
		}
	}
	return causes
}

// Allows reports whether the rights grant the needed access level on the apps that they cover.
func (r Rights) Allows(need Can) bool {
	return r.Can == CanWrite && need != "" || r.Can == CanRead && need == CanRead
}

// Scoped reports whether the rights cover only some apps.
func (r Rights) Scoped() bool { return len(r.Apps) > 0 || r.Set != "" }

// Covers reports whether the rights apply to an app. Rights for a set must first be resolved with In.
func (r Rights) Covers(app string) bool {
	return r.Can != "" && (!r.Scoped() || app != noApp && slices.Contains(r.Apps, app))
}

// Includes reports whether r covers every app that other covers. Both must be as stored in a token, not resolved with
// In.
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
	what := strings.Join(r.Apps, ", ")
	switch {
	case r.Set != "":
		what = "set " + r.Set
	case what == "":
		what = "the whole mesh"
	case what == noApp:
		what = "no app at present"
	}
	if r.Confined {
		what += " (confined)"
	}
	return string(r.Can) + " " + what
}
