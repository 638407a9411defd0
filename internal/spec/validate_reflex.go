package spec

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// ActLists returns the actions as they are written: each nested list is one element, and so is each other action.
func ActLists(r intent.Reflex) (lists [][]intent.Action) {
	for _, a := range r.Act {
		if last := len(lists) - 1; a.WithPrevious && last >= 0 {
			lists[last] = append(lists[last], a)
		} else {
			lists = append(lists, []intent.Action{a})
		}
	}
	return lists
}

// Cordons reports whether the reflex has the action cordon().
func Cordons(r intent.Reflex) bool {
	return slices.ContainsFunc(r.Act, func(a intent.Action) bool { return a.Op == "cordon" })
}
