package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// RightsOf returns the effective permissions of an operator's token. If the token is limited to a project, that is expanded
// into the project's current apps.
func RightsOf(s *State, t PutToken) topology.Rights { return RightsIn(t.limitsAndUsage().Rights, s) }

// RightsIn resolves stored rights to the apps that they currently cover. The result is what hosts get, so that of a token
// with several grants is at the level read; see topology.Rights.At.
func RightsIn(r topology.Rights, s *State) topology.Rights {
	if !r.Scoped() {
		return r
	}
	privileged := slices.Sorted(maps.Keys(WithheldFrom(r, s)))
	if r.Grants = slices.Clone(r.Grants); len(r.Grants) == 0 {
		r.Apps = listedApps(r, s)
	}
	for i, g := range r.Grants {
		r.Grants[i].Apps = appsOfGrant(g, s)
	}
	r.Privileged = privileged
	return r.At(cmp.Or(r.Can, topology.CanRead))
}

// listedApps returns the apps of all grants.
func listedApps(r topology.Rights, s *State) (apps []string) {
	for _, g := range r.GrantsAt(topology.CanRead) {
		apps = append(apps, appsOfGrant(g, s)...)
	}
	return apps
}

// appsOfGrant returns the apps that a grant names, and those of its projects.
func appsOfGrant(g topology.Grant, s *State) []string {
	apps := slices.Clone(g.Apps)
	if g.Project != "" {
		for a := range radix.Values(s.apps) {
			if g.Matches(a.Set) {
				apps = append(apps, a.Spec.Name)
			}
		}
	}
	return apps
}

// WithheldFrom returns the apps that are in a confined token's scope, but that it may only read because they are privileged. It maps
// each app's name to the privileged setting. Anyone who can deploy such an app, or run a command in it, gains its access to
// the host.
func WithheldFrom(r topology.Rights, s *State) (reasonByApp map[string]string) {
	if !r.Confined {
		return nil
	}
	reasonByApp = map[string]string{}
	for _, name := range listedApps(r, s) {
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

// checkRights returns the first error in the rights of an operator's token. It does not validate the names of apps and sets.
func checkRights(r topology.Rights) error {
	switch {
	case len(r.Grants) > 0:
		return checkGrants(r)
	case r.Can != topology.CanRead && r.Can != topology.CanWrite:
		return fmt.Errorf("can %.80q: want %s or %s", r.Can, topology.CanRead, topology.CanWrite)
	case len(r.Apps) > MaxTokenApps:
		return fmt.Errorf("%d apps, the limit is %d", len(r.Apps), MaxTokenApps)
	case len(r.Apps) > 0 && r.Set != "":
		return errors.New("a token is for apps or for a set; keep one of the two")
	case r.Confined && (r.Can != topology.CanWrite || !r.Scoped()):
		return errors.New("a confined token can write, and names its apps or its project")
	}
	return nil
}

// checkGrants is checkRights for a token with grants.
func checkGrants(r topology.Rights) error {
	switch {
	case r.Can != "" || len(r.Apps) > 0 || r.Set != "":
		return errors.New("grants exclude can, apps and set; write each right as a grant")
	case len(r.Grants) > MaxTokenGrants:
		return fmt.Errorf("%d grants, the limit is %d", len(r.Grants), MaxTokenGrants)
	case r.Confined && r.Highest() == topology.CanRead:
		return errors.New("a confined token can operate or write")
	}
	for _, g := range r.Grants {
		name := g.Project
		if prefix, isPattern := strings.CutSuffix(name, "*"); isPattern && prefix != "" {
			name = prefix + "x" // a prefix may end in a dash
		}
		switch {
		case !g.Can.Includes(topology.CanRead):
			return fmt.Errorf("grant %.80q: want the level read, operate or write, as in write:staging", g)
		case syntax.CheckName(name) != nil || len(g.Apps) > 0:
			return fmt.Errorf("grant %.80q: want the name of a project, or its beginning and a *, as in write:staging or write:pr-*", g)
		}
	}
	return nil
}
