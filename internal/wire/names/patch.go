package names

import "slices"

// diffTables returns the update that turns one table into another. It lists only the changed copies of an app, because every
// host gets the update and an app may have thousands of copies.
func diffTables(from, to Table) Update {
	u := Update{Table: Table{Range: to.Range, Range6: to.Range6, Apps: map[string]App{}}, Gone: map[string][]int{}}
	if !to.Network.Equal(from.Network) {
		u.Network = to.Network
	}
	if !to.Members.Equal(from.Members) {
		u.Members = to.Members
	}

	for name, a := range to.Apps {
		old, known := from.Apps[name]
		if known && old.equal(a) {
			continue
		}
		if known {
			a.Copies, u.Gone[name] = diffCopies(old.Copies, a.Copies)
		}
		u.Apps[name] = a
	}

	for name := range from.Apps {
		if _, kept := to.Apps[name]; !kept {
			u.Removed = append(u.Removed, name)
		}
	}
	slices.Sort(u.Removed)
	return u
}

// diffCopies returns the new or changed copies, and the numbers of the removed ones. Both lists must be ordered by number.
func diffCopies(before, after []Copy) (changed []Copy, gone []int) {
	for _, c := range after {
		for len(before) > 0 && before[0].N < c.N {
			gone, before = append(gone, before[0].N), before[1:]
		}
		if len(before) == 0 || !before[0].sameAs(c) {
			changed = append(changed, c)
		}
		if len(before) > 0 && before[0].N == c.N {
			before = before[1:]
		}
	}
	for _, c := range before {
		gone = append(gone, c.N)
	}
	return changed, gone
}

// patchCopies applies a diff made by diffCopies to the old list of copies, and returns a new list.
func patchCopies(before, changed []Copy, gone []int) []Copy {
	out := make([]Copy, 0, len(before)+len(changed))
	for _, c := range before {
		for len(changed) > 0 && changed[0].N < c.N {
			out, changed = append(out, changed[0]), changed[1:]
		}
		if _, removed := slices.BinarySearch(gone, c.N); !removed && (len(changed) == 0 || changed[0].N != c.N) {
			out = append(out, c)
		}
	}
	return append(out, changed...)
}
