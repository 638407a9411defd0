package troubles

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

func downApps(apps []topology.AppStatus) map[string]*topology.AppStatus {
	down := map[string]*topology.AppStatus{}
	for i, st := range apps {
		if st.Ready == 0 && !presumablyServes(st) && !IsJob(st) && !st.AllDone() &&
			(troubleLevelFromCopies(st) != Well || st.State == topology.AppStopped || st.Want == 0) {
			down[st.App] = &apps[i]
		}
	}
	return down
}

// DescribeDownDependencies returns a phrase such as "needs api, which needs db, which is down", or "" if none of the app's dependencies is down.
func (f troubleFinder) DescribeDownDependencies(st topology.AppStatus) string {
	text, _ := f.followDependencies(st)
	return text
}

// maxChain is the maximum number of dependencies that one sentence names in a chain.
const maxChain = 4

// followDependencies follows the chain of the app's dependencies that are down. It returns a phrase such as "needs db, which
// is down", and the last app of the chain.
func (f troubleFinder) followDependencies(st topology.AppStatus) (text string, root topology.AppStatus) {
	chain := []string{st.App}
	for len(chain) <= maxChain && !isDownRegardlessOfDeps(st) {
		i := slices.IndexFunc(st.Needs, func(app string) bool { return f.down[app] != nil && !slices.Contains(chain, app) })
		if i < 0 {
			break
		}
		st = *f.down[st.Needs[i]]
		chain, text = append(chain, st.App), text+"needs "+st.App+", which "
	}

	switch {
	case len(chain) == 1:
		return "", st
	case troubleLevelFromCopies(st) == Well:
		return text + "is stopped", st
	}
	return text + "is down", st
}

// withDependencyCause replaces the reason and the remedy of t with those of a dependency of the app, if one is down.
func (f troubleFinder) withDependencyCause(st topology.AppStatus, t finding) finding {
	text, last := f.followDependencies(st)
	if text == "" {
		if len(st.Notes) > 0 && !isDownRegardlessOfDeps(st) {
			t.why = phrase.JoinSentences(t.why, st.Notes[0]+".")
		}
		return t
	}
	t.why, t.remedy, t.suspects = "It "+text+".", remedyForStoppedApp(last), []resourceRef{{app: last.App}}
	if dependencyFindings := f.findRolloutAndCopyFailures(last); len(dependencyFindings) > 0 && troubleLevelFromCopies(last) != Well {
		root := dependencyFindings[len(dependencyFindings)-1]
		t.why, t.remedy = phrase.JoinSentences(t.why, root.why), root.effectiveRemedy()
	}
	return t
}

// isDownRegardlessOfDeps reports whether an app would be down even if all its dependencies were healthy.
func isDownRegardlessOfDeps(st topology.AppStatus) bool {
	return st.State == topology.AppStopped || st.AwaitedJob != "" || !IsJob(st) &&
		!slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool {
			return c.NoPlace == "" && c.State != topology.CopyLost && c.State != topology.CopyFetching
		})
}
