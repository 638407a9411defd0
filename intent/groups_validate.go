package intent

import (
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// checkGroupSettings validates the fields that tie an app to a group on one host: shared volumes and a shared network
// namespace. The app must have its defaults filled in.
func (a App) checkGroupSettings(f field) {
	if owner, ok := strings.CutPrefix(a.Run.Network, NetworkOfApp); ok && a.Run.Image != "" {
		at := f.at("run.network")
		if at.failIf(syntax.CheckQualifiedName(owner)); owner == a.Name {
			at.fail("an app cannot join its own network namespace; write network = %q", NetworkOwn)
		}
	}

	if len(a.Volumes) > MaxVolumes {
		return // checkVolumes reports that there are too many volumes
	}
	for _, name := range sortedKeys(a.Volumes) {
		v, at := a.Volumes[name], f.at("volumes").key(name)
		switch {
		case v.From != "":
			a.checkSharedVolumeMount(at, name)
		case v.Subdir != "":
			at.at("subdir").fail("subdir names a directory in a shared volume; add from = \"APP:VOLUME\", or remove subdir")
		case v.ReadOnly && v.Path == "":
			at.at("read_only").fail("STATE_DIR cannot be read-only; add a path")
		case !v.Shared || a.Copies() <= 1:
		case v.Path == "":
			at.at("shared").fail("each copy has its own STATE_DIR; add a path, at which all copies see the files of copy 0")
		case a.Run.Image == "" && a.Run.User == "":
			at.at("shared").fail("copies that share files need a common user; add run.user")
		}
	}

	if a.PerHost && a.Grouped() {
		f.at("per_host").fail("an app that shares a volume or a network namespace, or has place.with, runs on one host; write count in place of per_host")
	}
	for i, name := range a.Place.Avoid[:min(len(a.Place.Avoid), maxRules)] {
		if slices.Contains(a.Partners(), name) {
			f.at("place.avoid").item(i).fail("app %s is in the group of this app, and runs on its host; remove it from avoid", name)
		}
	}
}

// checkSharedVolumeMount validates a volume that mounts the files of another volume, which From names.
func (a App) checkSharedVolumeMount(f field, name string) {
	v := a.Volumes[name]
	app, volume, _ := v.Lender(name)
	switch {
	case syntax.CheckQualifiedName(app) != nil || syntax.CheckName(volume) != nil:
		f.at("from").fail("%s is not APP or APP:VOLUME, as in \"web:uploads\"", syntax.Quote(v.From))
	case app == a.Name && volume == name:
		f.at("from").fail("a volume cannot take its files from itself; write shared = true in place of from")
	case app == a.Name:
		checkVolumeShared(f.at("from"), a, volume)
	case a.Run.Image == "" && a.Run.User == "":
		f.at("from").fail("apps that share files need a common user; add run.user")
	}

	if v.Path == "" {
		f.at("path").fail("a volume with from needs a path, as in /srv/uploads")
	}
	if v.Shared {
		f.at("shared").fail("only a volume with files of its own can be shared; remove shared, and let other apps name the same volume in from")
	}

	for _, setting := range []struct {
		key string
		set bool
	}{{"mirror", v.Mirror != nil}, {"backup", v.Backup != nil}, {"source", v.Source != ""}, {"on_loss", v.OnLoss != OnLossWait}} {
		if setting.set {
			f.at(setting.key).fail("a volume with from has no files of its own; move %s to volume %s of app %s", setting.key, syntax.Quote(volume), syntax.Quote(app))
		}
	}

	subdir := f.at("subdir")
	if subdir.checkText(v.Subdir, syntax.MaxText); path.IsAbs(v.Subdir) || !pathStaysInsideDir(v.Subdir) {
		subdir.fail("%s is not a directory within the volume; write a relative path, as in \"media/thumbs\"", syntax.Quote(v.Subdir))
	}
}

// checkVolumeShared records a problem unless owner has the named volume and shares it.
func checkVolumeShared(f field, owner App, volume string) {
	switch v, ok := owner.Volumes[volume]; {
	case !ok && len(owner.Volumes) == 0:
		f.fail("app %s has no volume; add volume %q { shared = true } to it", owner.Name, volume)
	case !ok:
		f.fail("app %s has no volume %s: %s", owner.Name, syntax.Quote(volume), syntax.AllowedValuesHint(volume, sortedKeys(owner.Volumes)))
	case v.From != "":
		app, name, _ := v.Lender(volume)
		f.fail("volume %s of app %s has no files of its own; write from = %s", syntax.Quote(volume), owner.Name, syntax.Quote(app+":"+name))
	case !v.Shared:
		f.fail("app %s does not share its volume %s; add shared = true to that volume", owner.Name, syntax.Quote(volume))
	}
}

// checkGroupMembers validates an app against the apps that it must share a host with: those named in place.with, run.network or
// a volume's "from" field.
func (d *dependencyChecker) checkGroupMembers(f field, a App) {
	if !a.Grouped() {
		return
	}

	partner := func(f field, name string) (App, bool) {
		other, known := d.declared[name]
		switch {
		case !known && d.hasAllApps:
			f.fail("%s", d.undeclaredMessage(name))
		case other.PerHost:
			f.fail("app %s runs on every host, and a group runs on one; give it a count in place of per_host", name)
		case other.TTLAfterFinished > 0:
			f.fail("app %s is deleted when it has finished; remove its ttl_after_finished", name)
		default:
			return other, known
		}
		return other, false
	}

	for i, name := range a.Place.With {
		partner(f.at("place.with").item(i), name)
	}
	if name := a.Run.NetworkApp(); name != "" {
		if owner, ok := partner(f.at("run.network"), name); ok {
			checkNamespaceOwner(f.at("run.network"), owner)
		}
	}

	for _, name := range sortedKeys(a.Volumes) {
		app, volume, borrowed := a.Volumes[name].Lender(name)
		if !borrowed || app == a.Name {
			continue
		}
		at := f.at("volumes").key(name).at("from")
		volumeOwner, ok := partner(at, app)
		if !ok {
			continue
		}
		switch checkVolumeShared(at, volumeOwner, volume); {
		case volumeOwner.Run.Image != "":
		case volumeOwner.Run.User == "":
			at.fail("apps that share files need a common user; add run.user to app %s", app)
		case a.Run.Image == "" && a.Run.User != volumeOwner.Run.User:
			at.fail("apps that share files need a common user; write run.user = %s, as app %s does", syntax.Quote(volumeOwner.Run.User), app)
		}
	}
}

// checkNamespaceOwner validates an app whose network namespace another app joins.
func checkNamespaceOwner(f field, owner App) {
	switch {
	case owner.Run.NetworkApp() != "":
		f.fail("app %s has no network namespace of its own; write network = %s", owner.Name, syntax.Quote(owner.Run.Network))
	case owner.Run.HostNetwork():
		f.fail("app %s uses the network of its host; give it network = %q, or remove network here", owner.Name, NetworkOwn)
	case owner.Copies() > 1:
		f.fail("app %s has %d copies, each with its own network namespace; give it count = 1", owner.Name, owner.Copies())
	case owner.Update.Strategy == StrategyBlueGreen:
		f.fail("app %s is updated blue-green, which needs a second network namespace; give it update.strategy = %q", owner.Name, StrategyRolling)
	}
}

// checkGroupMember validates an app against the other members of its group.
func (d *dependencyChecker) checkGroupMember(f field, a App) {
	g := d.groupsByApp()[a.Name]
	if g == nil {
		return
	}
	for i, name := range a.Place.Avoid {
		if d.groupOfApp[name] == g {
			f.at("place.avoid").item(i).fail("app %s is in the group of this app, and runs on its host; remove it from avoid", name)
		}
	}

	ownVolumes := a.OwnVolumes()
	if g.firstWithOnLossMirror != "" && !a.Singleton && !a.Once && a.Schedule == "" && a.hasWritableSharedMount() {
		f.at("singleton").fail("app %s of its group has on_loss = %q, and a host that is only cut off would still let this app write; add singleton = true",
			g.firstWithOnLossMirror, OnLossMirror)
	}

	if len(ownVolumes) == 0 || g.firstMirrored == "" {
		return
	}
	at := f.at("volumes").key(ownVolumes[0])
	first, _ := d.declared[g.firstMirrored].Mirror()
	switch m, mirrored := a.Mirror(); {
	case !mirrored && !a.BeginsEmpty():
		at.fail("app %s of its group has a mirror, and the group recovers as a whole; add mirror {} to this volume, or on_loss = %q to all volumes of the app",
			g.firstMirrored, OnLossEmpty)
	case mirrored && m.Hosts != first.Hosts:
		at.fail("the mirrors of a group are on the same hosts; write mirror { hosts = %d }, as app %s has", first.Hosts, g.firstMirrored)
	case g.firstWithOnLossMirror != "" && !a.BeginsFromMirror() && !a.BeginsEmpty():
		at.at("on_loss").fail("app %s of its group has on_loss = %q, and the group recovers as a whole; write the same here, or %q",
			g.firstWithOnLossMirror, OnLossMirror, OnLossEmpty)
	}
}

func (a App) hasWritableSharedMount() bool {
	for _, v := range a.Volumes {
		if v.From != "" && !v.ReadOnly {
			return true
		}
	}
	return false
}

// groupRules describes a group of apps on one host, and the mirror settings that all its members must match.
type groupRules struct {
	apps                  []string
	firstMirrored         string // name of the first app in the group that has a mirror
	firstWithOnLossMirror string // name of the first app in the group with on_loss = "mirror"
}

// groupsByApp returns the group of each declared app that is in one, by the app's name. The result is cached.
func (d *dependencyChecker) groupsByApp() map[string]*groupRules {
	if d.groupOfApp != nil {
		return d.groupOfApp
	}

	partners := map[string][]string{}
	for name, a := range d.declared { // order does not matter
		if !a.Grouped() {
			continue
		}
		partners[name] = a.Partners()
		for _, other := range partners[name] {
			if _, known := d.declared[other]; known && partners[other] == nil {
				partners[other] = []string{}
			}
		}
	}

	// Each match overwrites the previous one, so iterate backwards to end up with the first matching app of each group.
	d.groupOfApp = make(map[string]*groupRules, len(partners))
	for _, apps := range syntax.Groups(partners) {
		g := &groupRules{apps: apps}
		for _, name := range slices.Backward(apps) {
			d.groupOfApp[name] = g
			if _, ok := d.declared[name].Mirror(); ok {
				g.firstMirrored = name
			}
			if d.declared[name].BeginsFromMirror() {
				g.firstWithOnLossMirror = name
			}
		}
	}
	return d.groupOfApp
}

// otherGroupMemberProblems returns the problems that the given apps cause for the remaining members of their groups.
func (d *dependencyChecker) otherGroupMemberProblems(apps []App) (out []Problem) {
	done := map[*groupRules]bool{nil: true}
	named := make(map[string]bool, len(apps))
	for _, a := range apps {
		named[a.Name] = true
	}

	for _, a := range apps {
		g := d.groupsByApp()[a.Name]
		if done[g] {
			continue
		}
		done[g] = true
		for _, name := range g.apps {
			if !named[name] {
				var s problemCollector
				d.checkGroupMembers(s.rootFieldPath(), d.declared[name])
				d.checkGroupMember(s.rootFieldPath(), d.declared[name])
				out = append(out, withPathPrefix("app."+name, s.problems)...)
			}
		}
	}
	return out
}
