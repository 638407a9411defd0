package overview

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// appCounts counts apps by their condition.
type appCounts struct{ well, unwell, changing, stopped int }

func countApps(apps []topology.AppStatus, v troubles.Verdict) (n appCounts) {
	for _, st := range apps {
		switch {
		case v.WorstSeverityOfApp(st) != troubles.Well:
			n.unwell++
		case st.State == topology.AppStopped, st.State == topology.AppSteady && isScaledToZero(st):
			n.stopped++
		case st.State == topology.AppSteady:
			n.well++
		default:
			n.changing++
		}
	}
	return n
}

func isScaledToZero(st topology.AppStatus) bool {
	return !troubles.IsJob(st) && st.Kind != intent.KindPerHost && st.Want+len(st.Copies) == 0
}

func headline(in Input, v troubles.Verdict) string {
	n, all := countApps(in.Apps, v), len(in.Apps)
	switch {
	case in.leaderlessDetails() != nil:
		return "The mesh has no leader. " + phrase.Printable(in.leaderlessDetails().Source())
	case in.Fault != nil:
		return "The state of the apps is not known."
	case troubles.Worst(v.All) == troubles.Critical && v.All[0].App == "":
		return v.All[0].Text
	case all == 0:
		return "No app is declared."
	case n.well == all:
		return everyAppPhrase(all) + " well."
	case n.unwell == 1 && all == 1:
		return "The only app is not well."
	case n.unwell > 0:
		return someAppsPhrase(n.unwell, all) + " not well."
	case n.stopped == all:
		return everyAppPhrase(all) + " stopped."
	case n.changing == all:
		return everyAppPhrase(all) + " being changed."
	}

	text := someAppsPhrase(n.well, all) + " well"
	if n.changing > 0 {
		text += "; " + phrase.Count(n.changing, "is", "are") + " being changed"
	}
	if n.stopped > 0 {
		text += "; " + phrase.Count(n.stopped, "is", "are") + " stopped"
	}
	return text + "."
}

func everyAppPhrase(n int) string {
	switch n {
	case 1:
		return "The only app is"
	case 2:
		return "Both apps are"
	}
	return fmt.Sprintf("All %d apps are", n)
}

func someAppsPhrase(n, total int) string {
	return fmt.Sprintf("%d of %d apps %s", n, total, phrase.Plural(n, "is", "are"))
}
