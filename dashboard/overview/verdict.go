package overview

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// AppLevel returns how urgently an app needs a person. The page, top, why and the alerts all take
// it from here. It is Well for an app that is as declared, or on its way there without an obstacle.
func AppLevel(st topology.AppStatus) Level {
	switch st.State {
	case topology.AppSteady, topology.AppStopped:
		return Well
	case topology.AppPending, topology.AppRolling:
		if st.Rollout.Failed == "" && st.Rollout.Waits == 0 && !slices.ContainsFunc(st.Copies, stuck) {
			return Well
		}
	}
	if st.Ready == 0 && st.Want > 0 && !isJob(st) {
		return Critical
	}
	return Warning
}

// stuck reports whether a copy is failing or has no host, as opposed to starting.
func stuck(c topology.CopyStatus) bool {
	return c.NoPlace != "" || c.State == topology.CopyBackoff || c.State == topology.CopyFailed || c.State == topology.CopyLost
}

// Verdicts finds the causes of the troubles of apps, also in the apps that they need.
type Verdicts struct {
	in   Input
	down map[string]*topology.AppStatus // the apps that serve nothing
}

// Judge returns the verdicts on the apps of in. Its other fields only improve the remedies.
func Judge(in Input) Verdicts {
	if in.History == nil {
		in.History = NewHistory()
	}
	v := Verdicts{in, map[string]*topology.AppStatus{}}
	for i, st := range in.Apps {
		if st.Ready == 0 && !isJob(st) && !st.AllDone() && (AppLevel(st) != Well || st.State == topology.AppStopped || st.Want == 0) {
			v.down[st.App] = &in.Apps[i]
		}
	}
	return v
}

// Reason returns the line that lists of apps show beside the state of an app.
func (v Verdicts) Reason(st topology.AppStatus) string {
	needs, own := v.Needs(st), ownReason(st)
	if needs == "" || own == "" {
		return needs + own
	}
	return needs + "; " + own
}

// ownReason returns the reason of a halted rollout, or else that of the first unready copy. For a
// steady job it says how the last run ended, and when the next is due.
func ownReason(st topology.AppStatus) string {
	switch st.State {
	case topology.AppStopped:
		return ""
	case topology.AppSteady, topology.AppHeld:
		return cmp.Or(st.Why, liveReason(st.Live))
	}
	for _, c := range st.Copies {
		if !c.Ready && !c.Done && c.Why != "" {
			return topology.CopyReason(c.ID, c.Host, c.Why)
		}
	}
	return st.Why
}

// Needs returns a phrase such as "needs api, which needs db, which is down", or "" if the app
// needs none that is down.
func (v Verdicts) Needs(st topology.AppStatus) string {
	text, _ := v.follow(st)
	return text
}

// maxChain bounds the apps that one sentence names.
const maxChain = 4

// follow returns the phrase of Needs, and the last app that it names.
func (v Verdicts) follow(st topology.AppStatus) (text string, root topology.AppStatus) {
	chain := []string{st.App}
	for len(chain) <= maxChain && !hasOwnCause(st) {
		i := slices.IndexFunc(st.Needs, func(app string) bool { return v.down[app] != nil && !slices.Contains(chain, app) })
		if i < 0 {
			break
		}
		st = *v.down[st.Needs[i]]
		chain, text = append(chain, st.App), text+"needs "+st.App+", which "
	}
	switch {
	case len(chain) == 1:
		return "", st
	case AppLevel(st) == Well:
		return text + "is stopped", st
	}
	return text + "is down", st
}

// explain gives a trouble the cause and the remedy of the app that is its likely cause.
func (v Verdicts) explain(st topology.AppStatus, t Trouble) Trouble {
	text, last := v.follow(st)
	if text == "" {
		if len(st.Notes) > 0 && !hasOwnCause(st) {
			t.Why = sentences(t.Why, st.Notes[0]+".")
		}
		return t
	}
	root := idleApp(last)
	if own := v.faults(last); len(own) > 0 && AppLevel(last) != Well {
		root = worst(own)
	}
	t.Why, t.Advice, t.Command, t.Action = sentences("It "+text+".", root.Why), root.Advice, root.Command, root.Action
	return t
}

// hasOwnCause reports whether an app would be down even if all others were well.
func hasOwnCause(st topology.AppStatus) bool {
	return st.State == topology.AppStopped || st.AwaitedJob != "" || !isJob(st) &&
		!slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool {
			return c.NoPlace == "" && c.State != topology.CopyLost && c.State != topology.CopyFetching
		})
}

// worst returns the first trouble of the highest level.
func worst(all []Trouble) Trouble {
	return slices.MinFunc(all, func(a, b Trouble) int { return a.Level.compare(b.Level) })
}
