package state

import (
	"bytes"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// appEditor declares, deletes, stops, starts and restarts apps.
type appEditor struct {
	state    *State
	tx       *txn
	homes    *homeEditor
	senses   *senseEditor
	targets  *backupTargetEditor
	ingress  *ingressEditor
	stages   *stageEditor
	reflexes *reflexEditor
}

func (ed *appEditor) putIntents(c PutIntents) *topology.Rejected {
	if r := checkPutIntents(c); r != nil {
		return r
	}
	if r := ed.checkUnchanged(c.Expect); r != nil {
		return r
	}
	for _, spec := range c.Intents.Apps {
		if r := ed.state.secrets.checkVersionsExist(spec); r != nil {
			return r
		}
		if r := checkCertificatesHaveRoutes("declare", spec); r != nil {
			return r
		}
		if r := ed.homes.checkSpecKeepsVolumeData(spec); r != nil {
			return r
		}
		if r := ed.checkPolicies(spec); r != nil {
			return r
		}
	}

	apps, reflexes := ed.state.apps, ed.state.reflexes // kept so that beginStages can see what changed
	if r := ed.storeApps(c); r != nil {
		return r
	}
	if r := ed.senses.store(c); r != nil {
		return r
	}
	if r := ed.targets.storeTargets(c); r != nil {
		return r
	}
	if r := (notifyEditor{ed.state, ed.tx}).store(c); r != nil {
		return r
	}
	if r := (hostBlockEditor{ed.state, ed.tx}).store(c); r != nil {
		return r
	}
	if r := ed.reflexes.store(c); r != nil {
		return r
	}
	ed.ingress.storeOrPruneIngress(c)
	ed.stages.beginStages(apps, reflexes, c)
	return nil
}

// checkUnchanged rejects a command if a declaration has changed since the writer read it. expect maps the key of each
// declaration to the Modified index that the writer saw.
func (ed *appEditor) checkUnchanged(expect map[string]uint64) *topology.Rejected {
	for _, name := range slices.Sorted(maps.Keys(expect)) {
		if modified, want := ed.state.LastModifiedIndex(name), expect[name]; want != modified {
			kind := "app "
			if strings.Contains(name, "/") {
				kind = ""
			}
			r := reject(topology.RejectConflict, "apply %s%s: it was changed at index %d, you looked at index %d (0: absent); look at the plan again",
				kind, name, modified, want)
			r.Overtaken = kind + name
			return r
		}
	}
	return nil
}

// storeApps stores the already validated apps of a PutIntents command. With c.Prune it also deletes the apps of c.Set that
// the command does not name.
func (ed *appEditor) storeApps(c PutIntents) *topology.Rejected {
	named := map[string]bool{}
	for _, spec := range c.Intents.Apps {
		named[spec.Name] = true
		ed.putApp(spec, c)
	}

	if c.Prune {
		var services []*AppEntry
		for e := range radix.Values(ed.state.apps) {
			if !c.MayPruneApp(e.Set, e.Spec.Name) || named[e.Spec.Name] {
				continue
			}
			ed.dropApp(e.Spec.Name)
			if e.Spec.Service != "" {
				services = append(services, e)
			}
		}
		ed.recordPrunedServices(c.Intents.Apps, services)
	}

	if ed.state.apps.Len() > MaxApps {
		return reject(topology.RejectLimit, "apply: the mesh would have %d apps, the limit is %d", ed.state.apps.Len(), MaxApps)
	}
	ed.stopUntilDataCopied(c.AwaitData)
	return nil
}

// recordPrunedServices notes which Compose services an apply has just deleted. It adds their names to the latest history
// entry of each remaining app. It skips services that did not exist yet when that entry was made.
func (ed *appEditor) recordPrunedServices(remaining []intent.App, services []*AppEntry) {
	if len(services) == 0 || ed.state.level < RepairLevel {
		return
	}
	for _, spec := range remaining {
		app, _ := ed.state.App(spec.Name)
		if len(app.History) == 0 {
			continue
		}
		app.History = slices.Clone(app.History)
		last := &app.History[len(app.History)-1]
		for _, service := range services {
			if service.Created < last.Index && len(last.Pruned) < maxPruned {
				last.Pruned = append(slices.Clip(last.Pruned), service.Spec.Name)
			}
		}
		ed.tx.setApp(app)
	}
}

func checkPutIntents(c PutIntents) *topology.Rejected {
	if c.Prune && c.Set == "" {
		return reject(topology.RejectInvalid, "apply: prune needs the name of a set; an empty name matches nothing")
	}
	if len(c.Set) > MaxID {
		return reject(topology.RejectInvalid, "apply: the name of the project has %d bytes, the limit is %d", len(c.Set), MaxID)
	}
	if r := checkReflexNames(c.Intents.Reflexes); r != nil {
		return r
	}
	if r := checkSenseNames(c.Intents.Senses); r != nil {
		return r
	}

	seen := map[string]bool{}
	for _, spec := range c.Intents.Apps {
		if err := syntax.CheckName(spec.Name); err != nil {
			return reject(topology.RejectInvalid, "apply app: %v", err)
		}
		if seen[spec.Name] {
			return reject(topology.RejectInvalid, "apply app %s: it is declared twice", spec.Name)
		}
		if v := c.Versions[spec.Name]; len(v) > MaxID {
			return reject(topology.RejectInvalid, "apply app %s: the name of its version has %d bytes, the limit is %d", spec.Name, len(v), MaxID)
		}
		if n := spec.Count; n != nil && (*n < 0 || *n > intent.MaxCopies) {
			return reject(topology.RejectInvalid, "apply app %s: count %d is not within 0 and %d", spec.Name, *n, intent.MaxCopies)
		}
		seen[spec.Name] = true
	}

	for _, name := range c.AwaitData {
		if !seen[name] {
			return reject(topology.RejectInvalid, "apply: await_data names the app %q, which is not declared with it", Clip(name))
		}
	}
	return nil
}

// putApp creates or updates one app. Applying an unchanged spec normally does nothing. It does retry a rollout that was
// halted by a failure, or a run-once job that failed.
func (ed *appEditor) putApp(spec intent.App, c PutIntents) {
	version := c.Versions[spec.Name]
	if version == "" { // happens only in a preview, where FillInComputedFields has not filled in c.Versions
		version = ed.state.VersionOf(spec)
	}

	e, ok := ed.state.apps.Get([]byte(spec.Name))
	if !ok {
		created := App{
			Spec: spec, Version: version, Set: c.Set, Created: ed.tx.index, Modified: ed.tx.index,
			Versions: map[string]intent.App{version: spec},
			Rollout:  topology.Rollout{Version: version, Started: ed.tx.index},
			History:  []Applied{{Version: version, Index: ed.tx.index, At: c.At, By: ed.tx.requesterForHistory()}},
		}
		ed.tx.markMountHomeKnown(&created)
		created.Signed = ed.state.keyring.updatedSignersByVersion(created, version)
		ed.tx.setApp(created)
		return
	}

	next := e.App
	if c.Set != "" {
		next.Set = c.Set
	}
	if next.Set == e.Set && !e.TriesAgain() && sameEncoding(e.Spec, spec) {
		return
	}
	next.Spec, next.Version, next.Modified = spec, version, ed.tx.index
	next.KeepsWorkers = e.keepsWorkersAs(spec, ed.state)
	next.Versions = maps.Clone(e.Versions)
	next.Versions[version] = spec
	next.Signed = ed.state.keyring.updatedSignersByVersion(next, version)

	switch {
	case version != e.Version:
		next.Rollout = topology.Rollout{Version: version, Started: ed.tx.index}
		next.History = withHistoryEntry(e.History, Applied{Version: version, Index: ed.tx.index, At: c.At, By: ed.tx.requesterForHistory()})
	case e.Rollout.Outcome != "" || e.Spec.Update.Strategy != spec.Update.Strategy || e.Spec.Update.Canary != spec.Update.Canary:
		next.Rollout = topology.Rollout{Version: version, Started: ed.tx.index, Back: e.Rollout.Back && e.NewVersionNotYetStable()}
		next.History = withHistoryOutcome(e.History, version, "", "")
	}

	next.resetJobAfterApply(e.App)
	ed.tx.markMountHomeKnown(&next)
	ed.homes.updateAfterSpecChange(&next, e.App)
	ed.tx.setApp(next)
	if next.IsJob() || e.IsJob() {
		ed.tx.applyStoppedStateToCopies(next)
	}
	if e.Rollout.Outcome == topology.OutcomeHeld && version == e.Version && version != e.Stable {
		ed.tx.retryRuleStops(next)
	}

	// Some settings, such as how to stop the app, can change without creating a new version. Send them to the hosts that run
	// the app.
	if !sameEncoding(e.specForHost(e.Version), next.specForHost(e.Version)) {
		for p := range entriesOfAppOrHost(ed.state.copies, spec.Name) {
			ed.tx.changedHosts[p.Host] = true
		}
	}
}

func (ed *appEditor) delete(c DeleteApp) *topology.Rejected {
	e, ok := ed.state.apps.Get([]byte(c.Name))
	if !ok {
		return unknownApp("delete", c.Name)
	}
	if c.DecidedAt != 0 && max(e.Modified, e.RestartAt) > c.DecidedAt {
		return reject(topology.RejectConflict, "delete finished job %s: it was changed or restarted after index %d", c.Name, c.DecidedAt)
	}
	ed.dropApp(c.Name)
	ed.stages.dropStagesOfRemovedRules()
	return nil
}

func (ed *appEditor) dropApp(name string) {
	ed.unplaceAll(name)
	old, _ := ed.state.AppEntry(name)
	ed.state.apps, ed.state.appsByTrait = remove(ed.state.apps, name), ed.state.appsByTrait.replace(old, nil)
	ed.tx.changedApps[name] = true
	if l, ok := ed.state.leases.Get([]byte(name)); ok && l.Over {
		ed.state.leases = remove(ed.state.leases, name)
	}
	ed.tx.changed = true
}

func (ed *appEditor) setRunning(c SetRunning) *topology.Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("stop or start", c.App)
	}

	next := e.App
	if c.N == nil || e.IsJob() && *c.N == 0 {
		next.Stopped, next.StoppedCopies = c.Stopped, nil
		next.recordJobStopped()
		// Have the copies placed afresh, so that none starts ahead of its schedule or of a job that it depends on.
		if e.AwaitsData && !c.Stopped {
			next.AwaitsData = false
			ed.unplaceAll(c.App)
		}
	} else {
		key := topology.CopyKey{App: c.App, N: *c.N}
		if *c.N < 0 || *c.N >= intent.MaxCopies || !ed.tx.isPlaced(key) {
			return unknownCopy("stop or start", key)
		}
		if !c.Stopped && e.Stopped {
			return reject(topology.RejectConflict, "start copy %s: the whole app is stopped; to run it: ganglion start %s", key, c.App)
		}
		next.StoppedCopies = addOrRemoveSorted(e.StoppedCopies, *c.N, c.Stopped)
	}

	if next.Stopped != e.Stopped || !slices.Equal(next.StoppedCopies, e.StoppedCopies) {
		next.Modified = ed.tx.index
		ed.tx.setApp(next)
		ed.tx.applyStoppedStateToCopies(next)
	}
	ed.tx.overrideRuleStops(c.App, c.N)
	return nil
}

func (ed *appEditor) restart(c RestartApp) *topology.Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("restart", c.App)
	}

	if c.N == nil || e.IsJob() && *c.N == 0 {
		if e.Rollout.Outcome == topology.OutcomeHeld && e.NewVersionNotYetStable() {
			return reject(topology.RejectConflict, "restart app %s: its change to version %s is held (%s); apply again, roll back, or restart single copies",
				c.App, e.Version, e.Rollout.Reason)
		}
		next := e.App
		next.RestartAt = ed.tx.index
		if e.Rollout.Outcome != "" {
			next.Rollout = topology.Rollout{Version: e.Version, Started: ed.tx.index}
		}
		ed.tx.setApp(next)
		ed.tx.overrideRuleStops(c.App, nil)
		return nil
	}

	key := topology.CopyKey{App: c.App, N: *c.N}
	if *c.N < 0 || *c.N >= intent.MaxCopies || !ed.tx.isPlaced(key) {
		return unknownCopy("restart", key)
	}
	ed.tx.clearRuleStop(key)
	p, _ := ed.state.Placement(key)
	p.Ended = nil
	ed.tx.putPlacement(p)
	return nil
}

// sameEncoding reports whether two values have the same encoding, so that a nil map or slice equals an empty one.
func sameEncoding[T any](a, b T) bool {
	x, errX := commandCodec.enc.Marshal(a)
	y, errY := commandCodec.enc.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// addOrRemoveSorted returns the sorted list with n added if include is true, and otherwise with n removed.
func addOrRemoveSorted(list []int, n int, include bool) []int {
	i, found := slices.BinarySearch(list, n)
	switch {
	case include && !found:
		return slices.Insert(slices.Clone(list), i, n)
	case !include && found:
		return slices.Delete(slices.Clone(list), i, i+1)
	default:
		return list
	}
}

func unknownApp(verb, name string) *topology.Rejected {
	return &topology.Rejected{Kind: topology.RejectUnknown, Missing: "app", Why: verb + " app " + strconv.Quote(name) + ": there is no such app"}
}

// UnknownHost rejects a request that names a host outside the mesh.
func UnknownHost(verb, name string) *topology.Rejected {
	return &topology.Rejected{Kind: topology.RejectUnknown, Missing: "host", Why: verb + " host " + name + ": there is no such host"}
}

func unknownCopy(verb string, k topology.CopyKey) *topology.Rejected {
	return reject(topology.RejectUnknown, "%s copy %s: there is no such copy; see the app's status", verb, k)
}

// checkPolicies rejects a new, changed or retried app that violates the signing policy or the image policy.
func (ed *appEditor) checkPolicies(spec intent.App) *topology.Rejected {
	if !ed.state.needsPolicyCheck(spec) {
		return nil
	}
	return checkRunPolicies(ed.state, "apply app "+spec.Name, spec)
}
