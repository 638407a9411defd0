package names

import (
	"cmp"
	"maps"
	"slices"
)

// maxRemoved bounds how many removed apps a Journal remembers. A host that has missed more removals gets the whole table.
const maxRemoved = 4096

// Cursor is a position in one Journal.
type Cursor struct {
	Journal string `json:"journal"`
	Version uint64 `json:"version"`
}

// maxRecent bounds the earlier tables that a Journal keeps to make patches from.
const maxRecent = 8

// ChangesRequest is a host's request for the changes of the names table after the cursor At.
type ChangesRequest struct {
	At    Cursor
	Patch bool // the host understands Update.Gone
}

// Update holds the changes that bring a host's names table to the position Cursor.
type Update struct {
	Cursor
	Table            // Table.Apps has only the changed entries, unless Whole is set
	Whole   bool     `json:"whole,omitempty"` // the update is a complete table, not only the changes
	Removed []string `json:"removed,omitempty"`
	// Gone lists, by app, the numbers of the copies that were removed. An app that appears here, even with an empty list, is
	// sent as a diff: its entry in Apps has only the new and changed copies.
	Gone map[string][]int `json:"gone,omitempty"`
}

// Apply returns t with an update applied. The update must be the answer to a ChangesRequest at t's cursor.
func (t Table) Apply(u Update) Table {
	next := Table{Range: u.Range, Range6: u.Range6, Apps: map[string]App{}, Network: u.Network, Members: u.Members}
	if !u.Whole {
		next.Network, next.Members = cmp.Or(u.Network, t.Network), cmp.Or(u.Members, t.Members)
		maps.Copy(next.Apps, t.Apps)
	}
	for name, a := range u.Apps {
		if gone, patch := u.Gone[name]; patch {
			a.Copies = patchCopies(t.Apps[name].Copies, a.Copies, gone)
		}
		next.Apps[name] = a
	}
	for _, name := range u.Removed {
		delete(next.Apps, name)
	}
	return next
}

// Journal holds the leader's names table, and the version at which each entry last changed. It is not safe for concurrent
// use.
type Journal struct {
	cursor           Cursor
	oldest           uint64 // the lowest version whose changes are known
	table            Table
	changedAt        map[string]uint64 // version of the last change of each app, including removed apps
	networkChangedAt uint64            // the version at which Table.Network last changed
	membersChangedAt uint64            // the same for Table.Members

	recent  []tableSnapshot   // earlier tables from which patches can be made, oldest first
	patches map[Cursor]Update // cached updates for hosts that have one of the recent tables
}

// tableSnapshot is an earlier names table that hosts may still have.
type tableSnapshot struct {
	cursor Cursor
	table  Table
}

// NewJournal returns a journal of table. No other journal of the mesh may have the same id.
func NewJournal(id string, table Table) *Journal {
	return &Journal{cursor: Cursor{id, 1}, oldest: 1, table: table, changedAt: map[string]uint64{}, patches: map[Cursor]Update{}}
}

// Remember stores an earlier version of the table, such as the previous leader's last one. Hosts that are still at that
// version can then be sent a diff instead of the whole table.
func (j *Journal) Remember(table Table, cursor Cursor) {
	if cursor != (Cursor{}) {
		j.recent = append(slices.Delete(j.recent, 0, max(len(j.recent)+1-maxRecent, 0)), tableSnapshot{cursor, table})
	}
}

// ChangesFor returns the changes that a host asks for.
func (j *Journal) ChangesFor(req ChangesRequest) Update {
	i := slices.IndexFunc(j.recent, func(e tableSnapshot) bool { return e.cursor == req.At })
	if !req.Patch || i < 0 || j.table.Network == nil && j.recent[i].table.Network != nil {
		return j.Since(req.At)
	}
	u, known := j.patches[req.At]
	if !known {
		u = diffTables(j.recent[i].table, j.table)
		u.Cursor = j.cursor
		j.patches[req.At] = u
	}
	return u
}

// Cursor returns the current position.
func (j *Journal) Cursor() Cursor { return j.cursor }

// Set replaces the table, and reports whether it has changed.
func (j *Journal) Set(next Table) bool {
	version := j.cursor.Version + 1
	changed := next.Range != j.table.Range
	if !next.Network.Equal(j.table.Network) {
		j.networkChangedAt, changed = version, true
	}
	if !next.Members.Equal(j.table.Members) {
		j.membersChangedAt, changed = version, true
	}
	for name, a := range next.Apps {
		if old, ok := j.table.Apps[name]; !ok || !old.equal(a) {
			j.changedAt[name], changed = version, true
		}
	}
	for name := range j.table.Apps {
		if _, ok := next.Apps[name]; !ok {
			j.changedAt[name], changed = version, true
		}
	}

	if !changed {
		return false
	}
	j.Remember(j.table, j.cursor)
	clear(j.patches)
	j.table, j.cursor.Version = next, version
	if len(j.changedAt) > len(next.Apps)+maxRemoved {
		j.changedAt, j.oldest = map[string]uint64{}, version
	}
	return true
}

// Since returns the changes after a cursor. For a cursor of another journal it returns the whole
// table.
func (j *Journal) Since(c Cursor) Update {
	u := Update{Cursor: j.cursor, Table: j.table}
	gone := j.table.Network == nil && j.networkChangedAt > c.Version // the network was removed, which only a whole table can express
	if u.Whole = c.Journal != j.cursor.Journal || c.Version < j.oldest || c.Version > j.cursor.Version || gone; u.Whole {
		return u
	}

	u.Apps = map[string]App{}
	if j.networkChangedAt <= c.Version {
		u.Network = nil
	}
	if j.membersChangedAt <= c.Version {
		u.Members = nil
	}
	for name, version := range j.changedAt {
		switch a, ok := j.table.Apps[name]; {
		case version <= c.Version:
		case ok:
			u.Apps[name] = a
		default:
			u.Removed = append(u.Removed, name)
		}
	}
	slices.Sort(u.Removed)
	return u
}
