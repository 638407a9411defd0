package spec

import "github.com/ganglion-mesh/ganglion/intent"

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
