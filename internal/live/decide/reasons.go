package decide

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// changeExplainer explains why a user's program, such as an autoscaler, made a change. It uses the program's own stated
// reasons, and compares the program's inputs with those of its previous change.
type changeExplainer struct {
	before, now  ProgramRun
	first        bool     // the user's program has made no change since it was last deployed
	inputChanges []string // descriptions of how hosts and apps have changed since the previous decision
}

func newChangeExplainer(input ChangeRequest) changeExplainer {
	r := changeExplainer{now: input.Run, first: true}
	if n := len(input.Program.Decisions); n > 0 && input.Program.Decisions[n-1].Index > input.Program.Applied {
		r.before, _ = DecodeProgramRun(input.Program.Decisions[n-1].Record) // if the record is unreadable, no differences are reported
		r.first = false
	}
	oldView, newView := r.before.View, r.now.View
	r.inputChanges = slices.Concat(describeDifferences("host", oldView.Hosts, newView.Hosts, describeHostChange),
		describeDifferences("app", oldView.Apps, newView.Apps, describeAppChange))
	r.inputChanges = r.inputChanges[:min(len(r.inputChanges), intent.MaxReasons)]
	return r
}

// explain returns a one-line explanation of a change, normally a list of changed inputs such as "host h2 is lost". The
// program's own stated reason is put at the front if it differs from last time. For a scale-down it is included even if
// unchanged, because scale-downs are delayed and their reason may be old.
func (e changeExplainer) explain(c topology.LiveChange) string {
	key, list := state.KeyOf(c.Kind, c.Name), e.inputChanges
	statedReason, oldTime, newTime := e.now.Output.Because[key], e.before.View.Time, e.now.View.Time
	switch {
	case statedReason != "" && (statedReason != e.before.Output.Because[key] || c.To < c.From):
		list = append([]string{statedReason}, list...)
	case len(list) > 0:
	case e.first:
		return "the program was applied"
	case !oldTime.IsZero() && newTime.After(oldTime):
		return "the time was " + newTime.Format(time.TimeOnly) + " UTC"
	default:
		list = []string{statedReason}
	}
	return OneLine(strings.Join(list, ", "))
}

// describeDifferences describes the entries that differ between two views. It returns nil if either view is empty.
func describeDifferences[V any](kind string, before, after map[string]V, change func(was, is V) string) (list []string) {
	if len(before) == 0 || len(after) == 0 {
		return nil
	}
	all := maps.Clone(before)
	maps.Copy(all, after)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		was, had := before[name]
		is, has := after[name]
		text := change(was, is)
		switch {
		case !has:
			text = "is gone"
		case !had && kind == "host":
			text = "has joined"
		case !had:
			text = "" // do not list a new app: most likely the user's program created it itself
		}
		if text != "" {
			list = append(list, kind+" "+name+" "+text)
		}
	}
	return list
}

func describeHostChange(before, after intent.HostData) string {
	switch {
	case before.State != after.State && after.State == "":
		return "is back"
	case before.State != after.State:
		return "is " + string(after.State)
	case !maps.Equal(before.Labels, after.Labels):
		return "has other labels"
	}
	return ""
}

func describeAppChange(before, after intent.AppData) string {
	switch {
	case before.Wanted != after.Wanted:
		return fmt.Sprintf("has a count of %d", after.Wanted)
	case before.Ready != after.Ready:
		return fmt.Sprintf("has %d ready", after.Ready)
	case before.Rollout != after.Rollout:
		return "is " + after.Rollout
	}
	return ""
}
