package live

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// changeExplainer explains why a user's program, such as an autoscaler, made a change. It uses the program's own stated
// reasons, and compares the program's inputs with those of its previous change.
type changeExplainer struct {
	before, now Record
	first       bool     // the user's program has made no change since it was last deployed
	others      []string // descriptions of how hosts and apps have changed since the previous decision
}

func newChangeExplainer(in Input) changeExplainer {
	r := changeExplainer{now: in.Run, first: true}
	if n := len(in.Program.Decisions); n > 0 && in.Program.Decisions[n-1].Index > in.Program.Applied {
		r.before, _ = DecodeRecord(in.Program.Decisions[n-1].Record) // if the record is unreadable, no differences are reported
		r.first = false
	}
	was, is := r.before.View, r.now.View
	r.others = slices.Concat(describeDifferences("host", was.Hosts, is.Hosts, describeHostChange), describeDifferences("app", was.Apps, is.Apps, describeAppChange))
	r.others = r.others[:min(len(r.others), intent.MaxReasons)]
	return r
}

// explain returns a one-line explanation of a change, normally a list of changed inputs such as "host h2 is lost". The
// program's own stated reason is put at the front if it differs from last time. For a scale-down it is included even if
// unchanged, because scale-downs are delayed and their reason may be old.
func (r changeExplainer) explain(c topology.LiveChange) string {
	key, list := topology.KeyOf(c.Kind, c.Name), r.others
	own, was, is := r.now.Output.Because[key], r.before.View.Time, r.now.View.Time
	switch {
	case own != "" && (own != r.before.Output.Because[key] || c.To < c.From):
		list = append([]string{own}, list...)
	case len(list) > 0:
	case r.first:
		return "the program was applied"
	case !was.IsZero() && is.After(was):
		return "the time was " + is.Format(time.TimeOnly) + " UTC"
	default:
		list = []string{own}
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

func describeHostChange(was, is intent.HostData) string {
	switch {
	case was.State != is.State && is.State == "":
		return "is back"
	case was.State != is.State:
		return "is " + string(is.State)
	case !maps.Equal(was.Labels, is.Labels):
		return "has other labels"
	}
	return ""
}

func describeAppChange(was, is intent.AppData) string {
	switch {
	case was.Wanted != is.Wanted:
		return fmt.Sprintf("has a count of %d", is.Wanted)
	case was.Ready != is.Ready:
		return fmt.Sprintf("has %d ready", is.Ready)
	case was.Rollout != is.Rollout:
		return "is " + is.Rollout
	}
	return ""
}
