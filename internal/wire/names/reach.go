package names

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Reach holds an app's network settings: which apps its copies can reach and resolve by name, and which can reach them. It
// is zero in a table without a Network.
type Reach struct {
	Set     string `json:"set,omitempty"`
	Service string `json:"service,omitempty"` // short name within its project, such as "db" for the app shop-db
	Own     bool   `json:"own,omitempty"`     // some version of the app that is in use has its own network namespace

	// The fields below are set only for an app that has its own network namespace.
	// Refers lists, sorted, the apps that this app depends on, through an address reference or through "after". It includes the
	// dependencies of apps that share its network namespace.
	Refers   []string                  `json:"refers,omitempty"`
	Networks map[string]intent.Network `json:"networks,omitempty"`
	DNS      []string                  `json:"dns,omitempty"`
	Hosts    map[string]string         `json:"hosts,omitempty"` // the app's extra host name entries; set only if other apps share its network
}

// Equal reports whether r and o are the same.
func (r Reach) Equal(o Reach) bool {
	return r.Set == o.Set && r.Service == o.Service && r.Own == o.Own && slices.Equal(r.Refers, o.Refers) &&
		slices.Equal(r.DNS, o.DNS) && maps.Equal(r.Hosts, o.Hosts) &&
		maps.EqualFunc(r.Networks, o.Networks, func(a, b intent.Network) bool {
			return a.Internal == b.Internal && a.External == b.External && slices.Equal(a.Aliases, b.Aliases)
		})
}

// NetworkID identifies a network of apps within the mesh.
type NetworkID struct {
	Name     string `json:"name"`
	Set      string `json:"set,omitempty"` // the set of apps that the network belongs to; empty if External is true
	External bool   `json:"external,omitempty"`
}

// JoinedNetworks returns the networks that the app is in, by name. There is at least one.
func (r Reach) JoinedNetworks() []NetworkID {
	if len(r.Networks) == 0 {
		return []NetworkID{{Name: intent.DefaultNetwork, Set: r.Set}}
	}
	var ids []NetworkID
	for _, name := range slices.Sorted(maps.Keys(r.Networks)) {
		if r.Networks[name].External {
			ids = append(ids, NetworkID{Name: name, External: true})
		} else {
			ids = append(ids, NetworkID{Name: name, Set: r.Set})
		}
	}
	return ids
}

// versionsInUse returns an app's current spec, followed by any older specs that some of its copies still run.
func versionsInUse(state *state.State, a state.App) []intent.App {
	specs, seen := []intent.App{a.Spec}, []string{a.Version}
	for p := range state.EachPlacementOf(a.Spec.Name) {
		if !slices.Contains(seen, p.Version) {
			specs, seen = append(specs, a.Versions[p.Version]), append(seen, p.Version)
		}
	}
	return specs
}

// buildAppNetworkSettings returns the network access and DNS settings of each app, keyed by app name.
func buildAppNetworkSettings(state *state.State, apps []state.App) map[string]Reach {
	all := make(map[string]Reach, len(apps))
	refers, hasGuests := map[string][]string{}, map[string]bool{}
	for _, a := range apps {
		r := Reach{Set: a.Set, Service: a.Spec.Service}
		for _, spec := range versionsInUse(state, a) {
			owner := spec.Run.NetworkApp()
			switch {
			case owner != "":
				hasGuests[owner] = true
			case !spec.Run.OwnNetwork():
				continue
			case !r.Own:
				r.Own, r.Networks, r.DNS, r.Hosts = true, spec.Networks, spec.Run.DNS, spec.Run.ExtraHosts
				fallthrough
			default:
				owner = a.Spec.Name
			}
			refers[owner] = append(refers[owner], a.Spec.After...)
			for _, ref := range spec.References() {
				refers[owner] = append(refers[owner], ref.App)
			}
		}
		all[a.Spec.Name] = r
	}

	for name, r := range all {
		if !r.Own {
			continue
		}
		slices.Sort(refers[name])
		if r.Refers = slices.Compact(refers[name]); !hasGuests[name] {
			r.Hosts = nil
		}
		all[name] = r
	}
	return all
}
