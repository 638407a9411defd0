package state

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// RightsOf returns the effective permissions of an operator's token. If the token is limited to a project, that is expanded
// into the project's current apps.
func RightsOf(s *State, t PutToken) topology.Rights { return RightsIn(t.limitsAndUsage().Rights, s) }

// RightsIn resolves the permissions to an explicit list of the apps that they currently cover. An empty list would mean "all
// apps". So if no app is covered, the list holds one dummy entry that cannot match any app.
func RightsIn(r topology.Rights, s *State) topology.Rights {
	if !r.Scoped() {
		return r
	}
	withheld := WithheldFrom(r, s)
	r.Apps = slices.DeleteFunc(listedApps(r, s), func(app string) bool { return withheld[app] != "" })
	if len(r.Apps) == 0 {
		r.Apps = []string{topology.NoApp}
	}
	return r
}

// listedApps returns the apps in the token's scope: those named explicitly, plus all apps of the project named in r.Set.
func listedApps(r topology.Rights, s *State) []string {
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

// WithheldFrom returns the apps that are in a confined token's scope, but are off limits because they are privileged. It maps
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
	case !r.Allows(topology.CanRead):
		return fmt.Errorf("can %.80q: want %s or %s", r.Can, topology.CanRead, topology.CanWrite)
	case len(r.Apps) > MaxTokenApps:
		return fmt.Errorf("%d apps, the limit is %d", len(r.Apps), MaxTokenApps)
	case len(r.Apps) > 0 && r.Set != "":
		return errors.New("a token is for apps or for a set; keep one of the two")
	case r.Confined && (r.Can != topology.CanWrite || !r.Scoped()):
		return errors.New("a confined token can write, and names its apps or its set")
	}
	return nil
}
