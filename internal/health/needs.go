package health

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

func downApps(apps []topology.AppStatus) map[string]*topology.AppStatus {
	down := map[string]*topology.AppStatus{}
	for i, st := range apps {
		if st.Ready == 0 && !IsJob(st) && !st.AllDone() && (copiesLevel(st) != Well || st.State == topology.AppStopped || st.Want == 0) {
			down[st.App] = &apps[i]
		}
	}
	return down
}

// Needs returns a phrase such as "needs api, which needs db, which is down", or "" if none of the app's dependencies is down.
func (f finder) Needs(st topology.AppStatus) string {
	text, _ := f.followDependencies(st)
	return text
}

// maxChain limits the apps in the dependency chain that one sentence names.
const maxChain = 4

// followDependencies follows the chain of the app's dependencies that are down. It returns the phrase for Needs, and
// the last app of the chain.
func (f finder) followDependencies(st topology.AppStatus) (text string, root topology.AppStatus) {
	chain := []string{st.App}
	for len(chain) <= maxChain && !hasOwnCause(st) {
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
	case copiesLevel(st) == Well:
		return text + "is stopped", st
	}
	return text + "is down", st
}

// withDependencyCause gives a finding the cause and the remedy of the dependency that is down, if the app has one.
func (f finder) withDependencyCause(st topology.AppStatus, t finding) finding {
	text, last := f.followDependencies(st)
	if text == "" {
		if len(st.Notes) > 0 && !hasOwnCause(st) {
			t.why = phrase.Sentences(t.why, st.Notes[0]+".")
		}
		return t
	}
	t.why, t.remedy, t.suspects = "It "+text+".", startRemedy(last), []subject{{app: last.App}}
	if own := f.findOwnTroubles(last); len(own) > 0 && copiesLevel(last) != Well {
		root := own[len(own)-1]
		t.why, t.remedy = phrase.Sentences(t.why, root.why), root.effectiveRemedy()
	}
	return t
}

// hasOwnCause reports whether an app would be down even if all others were well.
func hasOwnCause(st topology.AppStatus) bool {
	return st.State == topology.AppStopped || st.AwaitedJob != "" || !IsJob(st) &&
		!slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool {
			return c.NoPlace == "" && c.State != topology.CopyLost && c.State != topology.CopyFetching
		})
}
