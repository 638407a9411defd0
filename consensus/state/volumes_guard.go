package state

import (
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// DataGuard keeps the stable version of an app from starting by itself on data that an unproved program has changed. The
// zero value asks nothing of the host.
type DataGuard struct {
	// Watch is set for a copy that runs another program than the stable version. It names that stable version. The host
	// reports whether the data differs from how the stable version left it.
	Watch string `json:"watch,omitempty"`
	// Ignore lists the volumes that the stable version does not have, sorted.
	Ignore []string `json:"ignore,omitempty"`
	// Verify is set for a copy of the stable version that must not start on data that a watched copy has changed.
	Verify bool `json:"verify,omitempty"`
}

// dataGuardFor returns the DataGuard for the copies of a version. A rollback or an apply that a user has asked for has none.
func (a App) dataGuardFor(version string) (guard DataGuard) {
	switch {
	case a.IsJob() || a.Spec.Update.OnFailure == intent.OnFailureRollback:
	case version == a.Stable:
		guard.Verify = a.Rollout.Guarded || a.RunsAnotherProgram(a.Version)
	case (a.NewVersionNotYetStable() || a.Rollout.Guarded) && a.RunsAnotherProgram(version):
		guard.Watch = a.Stable
		guard.Ignore = slices.DeleteFunc(a.specAtVersion(version).OwnVolumes(), func(name string) bool {
			_, had := a.Versions[a.Stable].Volumes[name]
			return had || a.Versions[version].Volumes[name].Path == ""
		})
	}
	return guard
}

// markChangedDataGuards flags a host's assignments as changed if the DataGuard of one of its copies changes.
func (t *txn) markChangedDataGuards(before, after App) {
	if before.Version == after.Version && before.Stable == after.Stable && before.Rollout.Guarded == after.Rollout.Guarded &&
		before.Spec.Update.OnFailure == after.Spec.Update.OnFailure && before.IsJob() == after.IsJob() {
		return
	}
	changedByVersion := map[string]bool{}
	for p := range entriesOfAppOrHost(t.state.copies, after.Spec.Name) {
		if _, known := changedByVersion[p.Version]; !known {
			changedByVersion[p.Version] = !sameEncoding(before.dataGuardFor(p.Version), after.dataGuardFor(p.Version))
		}
		if changedByVersion[p.Version] {
			t.changedHosts[p.Host] = true
		}
	}
}

// RunsAnotherProgram reports whether a version has other code than the stable one. Variables, arguments, secrets, limits,
// checks and files of configuration are no code.
func (a App) RunsAnotherProgram(version string) bool {
	return a.Stable != "" && version != a.Stable && !sameEncoding(programOf(a.Versions[version]), programOf(a.Versions[a.Stable]))
}

// appProgram holds the parts of a declaration that determine the code which a copy runs.
type appProgram struct {
	Image, Artifact, Digest, Dir string
	Before, Command              []string
	Scripts                      map[string]string // the files that Before or Command names
	Sources                      map[string]string // the packages that fill volumes
}

// interpreters are the executables whose arguments hold or name the code that they run.
var interpreters = strings.Fields(`sh ash bash dash ksh zsh busybox env exec nice nohup setpriv sudo su su-exec gosu tini dumb-init timeout flock
	java dotnet mono node nodejs npm npx pnpm yarn bun deno python pypy uv uvx ruby bundle perl php lua go docker podman`)

func programOf(spec intent.App) appProgram {
	run := spec.Run
	p := appProgram{Artifact: run.Artifact, Digest: run.Digest, Dir: run.Dir, Before: run.Before, Scripts: map[string]string{}, Sources: map[string]string{}}
	if run.Digest == "" {
		p.Image = run.Image
	}

	// The first of run.args names the executable if the image has no entrypoint, or one that passes its arguments on.
	for _, words := range [][]string{run.Command, run.Args} {
		switch {
		case len(words) == 0 || strings.HasPrefix(words[0], "-"):
		case slices.Contains(interpreters, strings.TrimRight(path.Base(words[0]), "0123456789.")):
			p.Command = slices.Concat(run.Command, run.Args)
		case len(p.Command) == 0:
			p.Command = words[:1]
		}
	}

	code := strings.Join(slices.Concat(p.Before, p.Command), " ")
	for name, f := range spec.Files { // order does not matter
		if strings.Contains(code, path.Base(name)) {
			p.Scripts[name] = f.Source + f.Content
		}
	}
	for name, v := range spec.Volumes { // order does not matter
		if v.Source != "" {
			p.Sources[name] = v.Source
		}
	}
	return p
}

// heldAtFailedVersion ends a guarded rollback. The app returns to the version that has failed, and waits for a user.
func (a App) heldAtFailedVersion(index uint64, reason string) App {
	a = a.withVersion(a.Rollout.Failed, index)
	a.Rollout = topology.Rollout{Version: a.Version, From: a.Stable, Started: index, Phase: topology.PhaseRolling, Outcome: topology.OutcomeHeld, Reason: reason}
	return a
}
