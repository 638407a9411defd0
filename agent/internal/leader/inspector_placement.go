package leader

import (
	"context"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// vetNewCopies asks, in the background, the hosts that a decision chooses for new copies whether they can run them. It reports
// whether the decision must be dropped, and made again with the answers. The caller must wait for i.calls after it cancels ctx.
//
// Only the chosen hosts are asked, so an ordinary start waits for one round trip. A decision that moves a copy never waits,
// because failover must not depend on the answers.
func (i *Inspector) vetNewCopies(ctx context.Context, st *state.State, d planner.Decision, now time.Time) (mustWait bool) {
	placed := newCopiesOf(st, d)
	movesOthers := slices.ContainsFunc(d.Moves, func(m topology.Move) bool {
		return !slices.ContainsFunc(placed, func(p state.Placement) bool { return p.Key() == m.Copy })
	})
	if movesOthers || st.NumHosts() < 2 {
		return false
	}
	if len(placed) > 0 && i.vetting.Load() {
		return true
	}

	var ofChosenHosts, ofAllHosts []state.Inquiry
	for _, p := range placed {
		needs := st.NeedsOfApp(p.App)
		if i.hasAnswers(p.Host, needs, now) {
			continue
		}
		ofChosenHosts = append(ofChosenHosts, state.Inquiry{Needs: needs, Hosts: []string{p.Host}})
		app, _ := st.AppEntry(p.App)
		if _, mirrored := app.Spec.Mirror(); mirrored { // the choice of its holders comes next
			ofAllHosts = append(ofAllHosts, state.Inquiry{Needs: needs})
		}
	}
	if len(ofChosenHosts) == 0 {
		return false
	}

	chosen := i.requestsFor(ofChosenHosts...)
	i.vetting.Store(true)
	i.calls.Go(func() {
		i.ask(ctx, i.requestsFor(slices.Concat(ofChosenHosts, ofAllHosts)...))
		i.assumeSilentHostsFit(chosen, now)
		i.askOthersAboutLacks(ctx, chosen)
		i.vetting.Store(false)
		i.changed()
	})
	return true
}

// newCopiesOf returns the placements of a decision whose copies have none yet, and those of runs of jobs on another host.
func newCopiesOf(st *state.State, d planner.Decision) (list []state.Placement) {
	for _, c := range d.Commands {
		if c.Place == nil {
			continue
		}
		for _, p := range c.Place.Put {
			app, _ := st.AppEntry(p.App)
			if before, placed := st.Placement(p.Key()); !placed || before.Host != p.Host && app.IsFinishedJobRun(before) {
				list = append(list, p)
			}
		}
	}
	return list
}

// hasAnswers reports whether a host has recently answered about all the needs.
func (i *Inspector) hasAnswers(host string, list []state.Needs, now time.Time) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return !slices.ContainsFunc(list, func(needs state.Needs) bool {
		a, answered := i.answers[question{needs, host}]
		return needs != state.Needs{} && (!answered || a.lack != "" && now.Sub(a.at) > lackLifetime)
	})
}

// assumeSilentHostsFit records for each question that has got no answer since it was asked that the host meets the need. No
// copy then waits for that host twice.
func (i *Inspector) assumeSilentHostsFit(requests map[string]peerapi.InspectRequest, asked time.Time) {
	i.mu.Lock()
	for host, req := range requests {
		for _, needs := range req.Needs {
			if q := (question{needs, host}); i.answers[q].at.Before(asked) {
				i.answers[q] = answer{at: time.Now()}
			}
		}
	}
	i.mu.Unlock()
	i.publish(time.Time{})
}

// askOthersAboutLacks follows requests to some hosts. It asks all hosts about each need that one of those does not meet, so
// that the planner can choose a host that does.
func (i *Inspector) askOthersAboutLacks(ctx context.Context, asked map[string]peerapi.InspectRequest) {
	var unmet []state.Needs
	i.mu.Lock()
	for host, req := range asked {
		for _, needs := range req.Needs {
			if i.answers[question{needs, host}].lack != "" && !slices.Contains(unmet, needs) {
				unmet = append(unmet, needs)
			}
		}
	}
	i.mu.Unlock()
	i.ask(ctx, i.requestsFor(state.Inquiry{Needs: unmet}))
}
