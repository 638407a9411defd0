package names

import (
	"maps"
	"slices"
)

// maxRemoved bounds the removed apps that a Journal remembers. A host that is behind more than
// these gets the whole table.
const maxRemoved = 4096

// Cursor is a position in one Journal.
type Cursor struct {
	Journal string `json:"journal"`
	Version uint64 `json:"version"`
}

// Update takes a host's table to the position Cursor.
type Update struct {
	Cursor
	Table            // Apps has the changed entries
	Whole   bool     `json:"whole,omitempty"` // Apps has all entries
	Removed []string `json:"removed,omitempty"`
}

// Apply returns t with an update, which must answer t's cursor.
func (t Table) Apply(u Update) Table {
	next := Table{Range: u.Range, Range6: u.Range6, Apps: map[string]App{}}
	if !u.Whole {
		maps.Copy(next.Apps, t.Apps)
	}
	maps.Copy(next.Apps, u.Apps)
	for _, name := range u.Removed {
		delete(next.Apps, name)
	}
	return next
}

// Journal is a leader's table, with the version at which each entry last changed. It is not safe
// for concurrent use.
type Journal struct {
	at      Cursor
	oldest  uint64 // the lowest version whose changes are known
	table   Table
	changed map[string]uint64 // by app, removed apps included
}

// NewJournal returns a journal of table. No other journal of the mesh may have the same id.
func NewJournal(id string, table Table) *Journal {
	return &Journal{at: Cursor{id, 1}, oldest: 1, table: table, changed: map[string]uint64{}}
}

// Cursor returns the current position.
func (j *Journal) Cursor() Cursor { return j.at }

// Set replaces the table, and reports whether it has changed.
func (j *Journal) Set(next Table) bool {
	version := j.at.Version + 1
	changed := next.Range != j.table.Range
	for name, a := range next.Apps {
		if old, ok := j.table.Apps[name]; !ok || !old.equal(a) {
			j.changed[name], changed = version, true
		}
	}
	for name := range j.table.Apps {
		if _, ok := next.Apps[name]; !ok {
			j.changed[name], changed = version, true
		}
	}
	if !changed {
		return false
	}
	j.table, j.at.Version = next, version
	if len(j.changed) > len(next.Apps)+maxRemoved {
		j.changed, j.oldest = map[string]uint64{}, version
	}
	return true
}

// Since returns the changes after a cursor. For a cursor of another journal it returns the whole
// table.
func (j *Journal) Since(c Cursor) Update {
	u := Update{Cursor: j.at, Table: j.table}
	if u.Whole = c.Journal != j.at.Journal || c.Version < j.oldest || c.Version > j.at.Version; u.Whole {
		return u
	}
	u.Apps = map[string]App{}
	for name, version := range j.changed {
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
