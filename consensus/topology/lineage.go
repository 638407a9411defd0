package topology

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

// Lineage identifies a copy's data, and records the history that led to one particular state of that data. An empty Lineage
// means unknown: earlier releases record none. agent/data/DESIGN.md explains its use.
//
// Its text is the identity, and then one ":TIMELINE.POSITION" for each timeline, the oldest first.
// The position is the last state of that timeline that the data includes. It is a string, so that
// the types that carry it are comparable.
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
	// maxTimelines is the maximum number of timelines in a Lineage. An ancestor whose timeline was dropped compares as
	// forked, so its data is kept.
	maxTimelines = 32
	// wholeTimeline is the position that includes all states of a timeline.
	wholeTimeline = math.MaxUint32
)

type lineageTimeline struct {
	id       uint64
	position uint32
}

// parse splits a Lineage into its identity and its timelines. It returns no timelines if l is unknown or malformed.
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

// ParseLineage returns text as a Lineage, or the empty (unknown) Lineage if text is malformed.
func ParseLineage(text string) Lineage { return lineageOf(Lineage(text).parse()) }

// Origin returns the id of the first timeline, which began when the data was empty, or 0 if l is unknown. The origin differs
// for unrelated data, and changes when the data starts over (see Anew).
func (l Lineage) Origin() uint64 {
	if _, lines := l.parse(); lines != nil {
		return lines[0].id
	}
	return 0
}

// Young reports whether the data has seen no restore, failover, move or agent restart since it began empty. It allows
// two timelines, because the first mirror round begins the second.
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

// Tips reports for each Lineage in list whether it is a tip: a state from which no other state in list descends. Each
// fork has one tip, which may occur several times in list. An unknown Lineage is never a tip.
func Tips(list []Lineage) []bool {
	// open holds, for each timeline, the lowest position from which no state in list descends.
	type key struct{ identity, timeline uint64 }
	open := map[key]uint64{}
	for _, l := range list {
		identity, lines := l.parse()
		for i, t := range lines {
			first := uint64(t.position)
			if i < len(lines)-1 { // a later timeline continues from this position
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

// Includes reports whether l has all writes of other.
func (l Lineage) Includes(other Lineage) bool {
	r := l.Compare(other)
	return r == RelationSame || r == RelationNewer
}

// OneLine reports whether the two states are the same or one descends from the other.
func (r Relation) OneLine() bool { return r != RelationForked && r != RelationUnrelated }

// Anew returns the Lineage for data that starts over. The result has a single timeline, with the given id. It keeps the
// identity of l; if l is unknown, id also becomes the identity. A timeline id must never be used twice.
func (l Lineage) Anew(id uint64) Lineage {
	identity, lines := l.parse()
	if lines == nil {
		identity = id
	}
	return lineageOf(identity, []lineageTimeline{{id: id}})
}

// Fork returns l with a new timeline id that branches off at the current state. An unknown Lineage stays unknown.
func (l Lineage) Fork(id uint64) Lineage {
	identity, lines := l.parse()
	if lines == nil {
		return ""
	}
	if len(lines) == maxTimelines {
		lines = slices.Delete(lines, 1, 2) // drop the second timeline; the first is kept because it identifies the origin
	}
	return lineageOf(identity, append(lines, lineageTimeline{id: id}))
}

// Next returns the next state on the timeline of l. Only the host that began the timeline may use it.
func (l Lineage) Next() Lineage {
	return l.withPosition(func(p uint32) uint32 { return min(p, wholeTimeline-1) + 1 })
}

// Whole returns l with the highest possible position, so that it includes every state of its last timeline.
func (l Lineage) Whole() Lineage { return l.withPosition(func(uint32) uint32 { return wholeTimeline }) }

// Begun returns the state at which the timeline of l began.
func (l Lineage) Begun() Lineage { return l.withPosition(func(uint32) uint32 { return 0 }) }

func (l Lineage) withPosition(position func(uint32) uint32) Lineage {
	identity, lines := l.parse()
	if n := len(lines); n > 0 {
		lines[n-1].position = position(lines[n-1].position)
	}
	return lineageOf(identity, lines)
}

// CopyLineage is a host's report of the lineage of the data in a copy's directory.
type CopyLineage struct {
	Copy    CopyKey `json:"copy"`
	Data    uint64  `json:"data"`    // ID of the data that the lineage describes
	Lineage Lineage `json:"lineage"` // the lineage at the start of its current timeline; see Lineage.Begun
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
