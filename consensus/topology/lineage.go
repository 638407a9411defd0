package topology

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

// Lineage is the version history of a copy's data. Comparing two of them shows whether a mirror or backup is older, newer or
// has diverged. The empty value means unknown, as earlier releases record none. agent/data/DESIGN.md explains its use.
//
// The format is "ID:BRANCH.POSITION:BRANCH.POSITION...", in hex, oldest branch first. ID names the data set. A branch,
// called a timeline as in PostgreSQL, starts at each restore or failover, for example. Its position is a counter of the
// changes made on it. The type is a string so that structs which contain it stay comparable.
type Lineage string

// Relation describes how two states of a copy's data are related by their history.
type Relation string

// The results of Lineage.Compare.
const (
	RelationSame      Relation = "same"
	RelationOlder     Relation = "older" // the other state descends from this one
	RelationNewer     Relation = "newer"
	RelationForked    Relation = "forked" // each may have writes that the other lacks
	RelationUnrelated Relation = "unrelated"
)

const (
	// maxTimelines limits how many branches a data history remembers. Forgetting a branch is safe: old data from it then
	// looks diverged rather than outdated, so it is not overwritten.
	maxTimelines = 32
	// wholeTimeline is the largest position on a branch of a data history. It means "includes every change ever made on this
	// branch".
	wholeTimeline = math.MaxUint32
)

type lineageTimeline struct {
	id       uint64
	position uint32
}

// parse decodes a data history into the id of the data set and its list of branches. The list is nil if the text is empty or
// malformed.
func (l Lineage) parse() (identity uint64, lines []lineageTimeline) {
	parts := strings.SplitN(string(l), ":", maxTimelines+1)
	identity, _ = strconv.ParseUint(parts[0], 16, 64) // parse errors are caught below, by re-encoding the result and comparing
	for _, part := range parts[1:] {
		name, at, _ := strings.Cut(part, ".")
		id, _ := strconv.ParseUint(name, 16, 64)
		position, _ := strconv.ParseUint(at, 16, 32)
		lines = append(lines, lineageTimeline{id, uint32(position)})
	}
	if lineageOf(identity, lines) != l {
		return 0, nil
	}
	return identity, lines
}

func lineageOf(identity uint64, lines []lineageTimeline) Lineage {
	if len(lines) == 0 {
		return ""
	}
	b := strconv.AppendUint(nil, identity, 16)
	for _, t := range lines {
		b = strconv.AppendUint(append(b, ':'), t.id, 16)
		b = strconv.AppendUint(append(b, '.'), uint64(t.position), 16)
	}
	return Lineage(b)
}

// ParseLineage validates the text form of a data history. For malformed text it returns the empty value, which means
// "unknown".
func ParseLineage(text string) Lineage { return lineageOf(Lineage(text).parse()) }

// Origin returns the id of the first branch in the data's history, or 0 if the history is unknown. The id stays the same
// across moves and restores. It changes only when the copy starts over with empty volumes.
func (l Lineage) Origin() uint64 {
	if _, lines := l.parse(); lines != nil {
		return lines[0].id
	}
	return 0
}

// Young reports whether the data has been through no restore, failover, move or agent restart since it was created. Each of
// those adds a branch to the history. The first mirror update adds one too, so up to two branches are normal.
func (l Lineage) Young() bool {
	_, lines := l.parse()
	return len(lines) == 1 || len(lines) == 2
}

// Compare returns whether l is the same as other, older, newer, forked or unrelated. An unknown Lineage is unrelated to
// every other.
func (l Lineage) Compare(other Lineage) Relation {
	identity, lines := l.parse()
	otherIdentity, otherLines := other.parse()
	if lines == nil || otherLines == nil || identity != otherIdentity {
		return RelationUnrelated
	}
	switch older, newer := descendsFromOrEquals(otherLines, lines), descendsFromOrEquals(lines, otherLines); {
	case older && newer:
		return RelationSame
	case older:
		return RelationOlder
	case newer:
		return RelationNewer
	}
	return RelationForked
}

// descendsFromOrEquals reports whether the first history contains the state at which the second one ends.
func descendsFromOrEquals(history, other []lineageTimeline) bool {
	last := other[len(other)-1]
	return slices.ContainsFunc(history, func(t lineageTimeline) bool { return t.id == last.id && t.position >= last.position })
}

// Tips finds the latest versions among several data histories, like the branch heads in git. Element i of the result is true
// if no other history in the list continues list[i]. Duplicates get the same answer. An empty (unknown) history always gets
// false.
func Tips(list []Lineage) []bool {
	// For each branch, find the lowest position that no history in the list has moved past. Histories that end before that
	// position are outdated.
	type key struct{ identity, timeline uint64 }
	open := map[key]uint64{}
	for _, l := range list {
		identity, lines := l.parse()
		for i, t := range lines {
			first := uint64(t.position)
			if i < len(lines)-1 { // another branch continues from here, so this position is outdated too
				first++
			}
			open[key{identity, t.id}] = max(open[key{identity, t.id}], first)
		}
	}

	tips := make([]bool, len(list))
	for i, l := range list {
		if identity, lines := l.parse(); lines != nil {
			last := lines[len(lines)-1]
			tips[i] = uint64(last.position) >= open[key{identity, last.id}]
		}
	}
	return tips
}

// Includes reports whether this data contains every write that the other data does, that is, whether it is the same version
// or a later one.
func (l Lineage) Includes(other Lineage) bool {
	r := l.Compare(other)
	return r == RelationSame || r == RelationNewer
}

// OneLine reports whether the compared data histories have not diverged: they are equal, or one continues the other.
func (r Relation) OneLine() bool { return r != RelationForked && r != RelationUnrelated }

// Anew returns the history for a copy that starts over with empty volumes. All earlier branches are replaced by a single new
// one, whose id must never have been used before. The id of the data set is kept. If there is none yet, the branch's id
// serves as that too.
func (l Lineage) Anew(id uint64) Lineage {
	identity, lines := l.parse()
	if lines == nil {
		identity = id
	}
	return lineageOf(identity, []lineageTimeline{{id: id}})
}

// Fork returns the history with a new branch that starts from the current version of the data. An empty (unknown) history
// stays empty.
func (l Lineage) Fork(id uint64) Lineage {
	identity, lines := l.parse()
	if lines == nil {
		return ""
	}
	if len(lines) == maxTimelines {
		lines = slices.Delete(lines, 1, 2) // drop the second-oldest branch; the oldest must stay, as it names the backup series
	}
	return lineageOf(identity, append(lines, lineageTimeline{id: id}))
}

// Next returns the history advanced by one change on its current branch. Only the host that created the branch may advance
// it.
func (l Lineage) Next() Lineage {
	return l.withPosition(func(p uint32) uint32 { return min(p, wholeTimeline-1) + 1 })
}

// Whole returns the history extended to the very end of its current branch. The result is at least as new as every version
// on that branch.
func (l Lineage) Whole() Lineage { return l.withPosition(func(uint32) uint32 { return wholeTimeline }) }

// Begun returns the history rewound to the start of its current branch.
func (l Lineage) Begun() Lineage { return l.withPosition(func(uint32) uint32 { return 0 }) }

func (l Lineage) withPosition(position func(uint32) uint32) Lineage {
	identity, lines := l.parse()
	if n := len(lines); n > 0 {
		lines[n-1].position = position(lines[n-1].position)
	}
	return lineageOf(identity, lines)
}

// CopyLineage is a host's report of the version history of one copy's data.
type CopyLineage struct {
	Copy    CopyKey `json:"copy"`
	Data    uint64  `json:"data"`    // the copy's Data.ID at the time of the report
	Lineage Lineage `json:"lineage"` // the data's history, without the changes made on its current branch
}

func (ed *dataLocationEditor) recordLineages(list []CopyLineage) {
	for _, one := range list {
		app, ok := ed.state.apps.Get([]byte(one.Copy.App))
		if !ok {
			continue
		}
		if h, ok := app.Home(one.Copy.N); ok && h.Data.ID == one.Data && h.Lineage != one.Lineage {
			h.Lineage = ParseLineage(string(one.Lineage))
			ed.setHomes(app, app.withHome(h))
			ed.tx.changedHosts[h.Host] = true
		}
	}
}
