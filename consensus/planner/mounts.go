package planner

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// A copy that can write to files below a mount has its home on the host of those files. The mesh never moves them. The home
// is the host of the copy's placement, or state.App.LastHosts while it has none.

// storageOf returns where the writes to a mount end up on a host. If that host has not said so, the other hosts decide, and
// the files count as local unless they all agree.
func (a *appPlan) storageOf(m intent.Mount, h *hostPlan) state.Storage {
	if p, known := h.storageReport(m.Host); known && !p.Missing {
		return p.Storage
	} else if known && m.Optional {
		return state.StorageNone
	}

	var kinds []state.Storage
	for _, other := range a.view.hosts {
		if p, known := other.storageReport(m.Host); known && p.Readable && !p.Missing && !slices.Contains(kinds, p.Storage) {
			kinds = append(kinds, p.Storage)
		}
	}
	if len(kinds) != 1 {
		return state.StorageLocal
	}
	return kinds[0]
}

// storageReport returns a host's report on a path, if its agent reports HostPath.Storage.
func (h *hostPlan) storageReport(path string) (state.HostPath, bool) {
	p, known := h.obs.Paths.Find(path)
	return p, known && h.obs.SupportsLevel(state.WriterLevel)
}

// writtenPaths returns the sorted paths of a host that a version mounts for writing, and that have the given storage. It
// leaves out those that the app declares to be the same on all hosts.
func (a *appPlan) writtenPaths(version intent.App, h *hostPlan, storage state.Storage) (paths []string) {
	for _, m := range version.Mounts { // order does not matter
		if !m.ReadOnly && !m.SameOnAllHosts && !a.isSameOnAllHosts(m.Host) && a.storageOf(m, h) == storage {
			paths = append(paths, m.Host)
		}
	}
	slices.Sort(paths)
	return paths
}

// isSameOnAllHosts reports whether the app's current declaration has same_on_all_hosts for a path. That also covers its older versions.
func (a *appPlan) isSameOnAllHosts(path string) bool {
	for _, m := range a.Spec.Mounts { // order does not matter
		if m.Host == path && m.SameOnAllHosts {
			return true
		}
	}
	return false
}

// homePath returns a mounted path that ties the copy to its host, or "".
func (c *copyPlan) homePath() string {
	if len(c.app.Versions[c.Version].Mounts) == 0 || c.app.Spec.PerHost {
		return ""
	}
	if paths := c.app.writtenPaths(c.app.Versions[c.Version], c.host, state.StorageLocal); len(paths) > 0 {
		return paths[0]
	}
	return ""
}

// hasMountHome reports whether a mount ties the copy to its host. It does not once a user has moved the copy.
func (c *copyPlan) hasMountHome() bool { return c.Goal == "" && c.homePath() != "" }

// hasMountHomes reports whether a mount ties one of the app's regular copies to its host.
func (a *appPlan) hasMountHomes() bool {
	return slices.ContainsFunc(a.copies, (*copyPlan).hasMountHome)
}

// hasHomes reports whether the app's copies may each be tied to another host.
func (a *appPlan) hasHomes() bool { return a.KeepsData() || len(a.LastHosts) > 0 || a.hasMountHomes() }

// waitsForItsHost reports whether a copy's data keeps it on a host that is lost.
func (c *copyPlan) waitsForItsHost() bool {
	return c.app.KeepsData() && !c.app.Spec.BeginsEmpty() || c.hasMountHome()
}

// mustReturnToItsHost reports whether a copy that loses its placement may run again only on its present host. That holds for
// the files of its mounts, and for those of its directory if a drain or a count of 0 stops it.
func (c *copyPlan) mustReturnToItsHost() bool {
	if c.Surge || c.app.KeepsData() || c.app.isGroupStopping() {
		return false
	}
	return c.hasMountHome() || (c.host.MayStop || c.app.IsJob() || c.app.want == 0) && c.carriesFiles()
}

// bindToFiles restricts a request to the hosts that have the files which the copy has written outside of volumes.
func (r *placementRequest) bindToFiles() {
	a := r.app
	if c := a.copyByNumber(r.key.N); c != nil {
		if c.Goal == "" {
			r.bindToMounts(a.Versions[c.Version], c.host)
		}
		return
	}

	last := a.view.byName[a.LastHosts[r.key.N]]
	if g := a.group; last == nil || g != nil && len(g.homes) > 0 && !g.homes[0].IsOn(last.Host) { // the group was recovered elsewhere
		return
	}

	// A group that has left the host while it was lost does not come back for the files of a directory.
	groupHasLeft := a.group != nil && a.group.currentHost != nil && a.group.currentHost != last
	if r.bindToMounts(r.spec, last); r.home == nil && last.obs.Files[r.key] && !a.isHostLost(last) && !groupHasLeft {
		r.home = homeOn(last, r.key.N)
	}
}

// bindToMounts restricts a request to the hosts that have the files to which a version has written on a host. A path that
// the requested version no longer mounts does not count.
func (r *placementRequest) bindToMounts(version intent.App, h *hostPlan) {
	if len(version.Mounts) == 0 || r.app.Spec.PerHost {
		return
	}
	isDropped := func(path string) bool { return !slices.Contains(state.PathsOf(r.spec), path) }
	r.networkPaths = slices.DeleteFunc(r.app.writtenPaths(version, h, state.StorageNetwork), isDropped)
	if local := slices.DeleteFunc(r.app.writtenPaths(version, h, state.StorageLocal), isDropped); len(local) > 0 {
		r.homePath = local[0]
		if r.home == nil {
			r.home = homeOn(h, r.key.N)
		}
	}
}

// unbind lets a copy leave its home, as a user has asked.
func (r *placementRequest) unbind() { r.home, r.homePath = nil, "" }

func homeOn(h *hostPlan, n int) *state.Home {
	return &state.Home{N: n, Host: h.Name, HostID: h.ID}
}

// pathWithOtherFiles returns a path that the copy has used on a network file system, but that is local on a host, or "".
func (r *placementRequest) pathWithOtherFiles(h *hostPlan) string {
	for _, path := range r.networkPaths {
		if p, known := h.storageReport(path); known && !p.Missing && p.Storage != state.StorageNetwork {
			return path
		}
	}
	return ""
}

// lastHostNumbers returns the numbers in App.LastHosts, sorted.
func (a *appPlan) lastHostNumbers() []int { return slices.Sorted(maps.Keys(a.LastHosts)) }

// copyWithMountHome returns a copy of the group that a mount ties to its host, or nil.
func (g *appGroup) copyWithMountHome() *copyPlan {
	for _, a := range g.apps {
		if i := slices.IndexFunc(a.copies, (*copyPlan).hasMountHome); i >= 0 {
			return a.copies[i]
		}
	}
	return nil
}

// lastHost returns the host to which a member without a placement must return, or nil.
func (g *appGroup) lastHost(v *meshView) *hostPlan {
	for _, a := range g.apps {
		for _, n := range a.lastHostNumbers() {
			if home := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name, N: n}, a.Version, nil).home; home != nil {
				return v.hostStoringData(home)
			}
		}
	}
	return nil
}

// whyAbsentMemberHolds returns why a member without a placement keeps the group from moving to a host, or "". Its files could
// not follow.
func (g *appGroup) whyAbsentMemberHolds(v *meshView, to *hostPlan) string {
	if last := g.lastHost(v); last != nil && last != to {
		return "a copy of its " + g.String() + " runs nowhere, and has files on " + last.Name + "; start it there first, or give them up with move --empty"
	}
	return ""
}

// mountHomeReason says why a copy stays on the host of its mount, and how a user can change that.
func mountHomeReason(app, path, host string) string {
	return app + " writes to " + path + " of " + host + ", and the mesh does not move those files; " +
		"if all hosts have them, set same_on_all_hosts = true in that mount"
}

// mountHomeReason returns why a mount keeps the copy or its group on their host, or "".
func (c *copyPlan) mountHomeReason() string {
	if c.app.group != nil {
		c = c.app.group.copyWithMountHome()
	}
	if c == nil || !c.hasMountHome() {
		return ""
	}
	return mountHomeReason(c.App, c.homePath(), c.Host)
}

// newMountHome returns AppStatus.NewMountHome.
func (a *appPlan) newMountHome() string {
	if i := slices.IndexFunc(a.copies, (*copyPlan).hasMountHome); i >= 0 && a.MayGainMountHome() {
		return a.copies[i].homePath()
	}
	return ""
}

// FilesOutsideVolumes describes what a user's move of a copy, or of its group, would leave behind.
type FilesOutsideVolumes struct {
	Any   bool   // there are such files, in $STATE_DIR or below a mount
	Mount string // why the files below a mount forbid the move; empty if there are none
}

// FindFilesOutsideVolumes looks for the files that a copy and its group have written outside of volumes.
func FindFilesOutsideVolumes(s *state.State, obs state.Observations, key topology.CopyKey) (found FilesOutsideVolumes) {
	a := newMeshView(s, obs).app(key.App)
	copies := slices.DeleteFunc(slices.Clone(a.copies), func(c *copyPlan) bool { return c.N != key.N })
	if a.group != nil {
		copies = a.group.copies()
	}

	found.Any = a.LastHosts[key.N] != "" || a.group != nil && a.group.lastHost(a.view) != nil
	for _, c := range copies {
		found.Any = found.Any || c.hasFiles() || c.homePath() != ""
		for _, path := range c.app.writtenPaths(c.app.Versions[c.Version], c.host, state.StorageLocal) {
			if p, _ := c.host.obs.Paths.Find(path); !p.Empty || !c.host.reporting {
				found.Mount = mountHomeReason(c.App, path, c.Host)
			}
		}
	}
	return found
}
