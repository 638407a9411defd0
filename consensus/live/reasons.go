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

// reasons explains the changes of a decision. It has the program's own reasons, and the differences
// between the view of this decision and that of the last.
type reasons struct {
	before, now Record
	first       bool     // since the program was applied
	others      []string // the changes of hosts and apps
}

func newReasons(in Input) reasons {
	r := reasons{now: in.Run, first: true}
	if n := len(in.Program.Decisions); n > 0 && in.Program.Decisions[n-1].Index > in.Program.Applied {
		r.before, _ = DecodeRecord(in.Program.Decisions[n-1].Record) // without it there are no differences
		r.first = false
	}
	was, is := r.before.View, r.now.View
	r.others = slices.Concat(differences("host", was.Hosts, is.Hosts, hostChange), differences("app", was.Apps, is.Apps, appChange))
	r.others = r.others[:min(len(r.others), intent.MaxReasons)]
	return r
}

// of returns the reason for a change. A value that has stayed the same is no reason, unless a count
// has waited for it.
func (r reasons) of(c topology.LiveChange) string {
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

// differences describes the entries that differ between two views, if both have any.
func differences[V any](kind string, before, after map[string]V, change func(was, is V) string) (list []string) {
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
			text = "" // most likely the program's own doing
		}
		if text != "" {
			list = append(list, kind+" "+name+" "+text)
		}
	}
	return list
}

func hostChange(was, is intent.HostData) string {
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

func appChange(was, is intent.AppData) string {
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
