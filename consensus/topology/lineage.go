package topology

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

// Lineage is the identity of a copy's data, and the history of one state of it. The empty Lineage is
// unknown: earlier releases record none. agent/data/DESIGN.md explains its use.
//
// Its text is the identity, and then one ":TIMELINE.POSITION" for each timeline, the oldest first.
// The position is the last state of that timeline that the data includes. It is a string, so that
// the types that carry it are comparable.
type Lineage string

// Relation says how one state of data stands to another.
type Relation string

// The results of Lineage.Compare.
const (
	RelationSame      Relation = "same"
	RelationOlder     Relation = "older" // the other has come from it
	RelationNewer     Relation = "newer"
	RelationForked    Relation = "forked" // each may have writes that the other lacks
	RelationUnrelated Relation = "unrelated"
)

const (
	// maxTimelines bounds a Lineage. An ancestor whose timeline was dropped compares as forked, and is kept.
	maxTimelines = 32
	// wholeTimeline is the position that includes all states of a timeline.
	wholeTimeline = math.MaxUint32
)

type timeline struct {
	id       uint64
	position uint32
}

// parse returns no timelines for an unknown or malformed Lineage.
func (l Lineage) parse() (identity uint64, lines []timeline) {
	parts := strings.SplitN(string(l), ":", maxTimelines+1)
	identity, _ = strconv.ParseUint(parts[0], 16, 64) // the comparison below finds all errors
	for _, part := range parts[1:] {
		name, at, _ := strings.Cut(part, ".")
		id, _ := strconv.ParseUint(name, 16, 64)
		position, _ := strconv.ParseUint(at, 16, 32)
		lines = append(lines, timeline{id, uint32(position)})
	}
	if lineageOf(identity, lines) != l {
		return 0, nil
	}
	return identity, lines
}

func lineageOf(identity uint64, lines []timeline) Lineage {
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

// ParseLineage returns the Lineage with a text, or the unknown one if the text is malformed.
func ParseLineage(text string) Lineage { return lineageOf(Lineage(text).parse()) }

// Origin identifies the empty start from which the data has come; 0: unknown. Data of another identity
// has another origin, and so has a result of Anew.
func (l Lineage) Origin() uint64 {
	if _, lines := l.parse(); lines != nil {
		return lines[0].id
	}
	return 0
}

// Young reports whether the data has had no restore, failover, move or restart of its agent since its
// origin. The first round begins its second timeline.
func (l Lineage) Young() bool {
	_, lines := l.parse()
	return len(lines) == 1 || len(lines) == 2
}

// Compare returns how l stands to other. An unknown Lineage is unrelated to all.
func (l Lineage) Compare(other Lineage) Relation {
	identity, lines := l.parse()
	otherIdentity, otherLines := other.parse()
	if lines == nil || otherLines == nil || identity != otherIdentity {
		return RelationUnrelated
	}
	switch older, newer := includes(otherLines, lines), includes(lines, otherLines); {
	case older && newer:
		return RelationSame
	case older:
		return RelationOlder
	case newer:
		return RelationNewer
	}
	return RelationForked
}

// includes reports whether a history has the last state of another.
func includes(history, other []timeline) bool {
	last := other[len(other)-1]
	return slices.ContainsFunc(history, func(t timeline) bool { return t.id == last.id && t.position >= last.position })
}

// OneLine reports whether one of the two states has come from the other, or they are the same.
func (r Relation) OneLine() bool { return r != RelationForked && r != RelationUnrelated }

// Anew returns the Lineage of data that includes no earlier state. It keeps the identity of l; if
// that is unknown, id becomes the identity too. The id of a timeline is never used twice.
func (l Lineage) Anew(id uint64) Lineage {
	identity, lines := l.parse()
	if lines == nil {
		identity = id
	}
	return lineageOf(identity, []timeline{{id: id}})
}

// Fork begins a timeline at the state l. The unknown Lineage stays unknown.
func (l Lineage) Fork(id uint64) Lineage {
	identity, lines := l.parse()
	if lines == nil {
		return ""
	}
	if len(lines) == maxTimelines {
		lines = slices.Delete(lines, 1, 2) // the first one shows where the data began empty
	}
	return lineageOf(identity, append(lines, timeline{id: id}))
}

// Next returns the next state on the timeline of l. Only the host that began the timeline may use it.
func (l Lineage) Next() Lineage {
	return l.at(func(p uint32) uint32 { return min(p, wholeTimeline-1) + 1 })
}

// Whole returns l with all later states of its timeline.
func (l Lineage) Whole() Lineage { return l.at(func(uint32) uint32 { return wholeTimeline }) }

// Begun returns the state at which the timeline of l began.
func (l Lineage) Begun() Lineage { return l.at(func(uint32) uint32 { return 0 }) }

func (l Lineage) at(position func(uint32) uint32) Lineage {
	identity, lines := l.parse()
	if n := len(lines); n > 0 {
		lines[n-1].position = position(lines[n-1].position)
	}
	return lineageOf(identity, lines)
}

// CopyLineage is the timeline of the data in a copy's directory.
type CopyLineage struct {
	Copy    CopyKey `json:"copy"`
	Data    uint64  `json:"data"`    // Data.ID
	Lineage Lineage `json:"lineage"` // a result of Begun
}

func (ed *homeEditor) recordLineages(list []CopyLineage) {
	for _, one := range list {
		app, ok := ed.state.apps.Get([]byte(one.Copy.App))
		if !ok {
			continue
		}
		if h, ok := app.Home(one.Copy.N); ok && h.Data.ID == one.Data && h.Lineage != one.Lineage {
			h.Lineage = ParseLineage(string(one.Lineage))
			ed.set(app, app.withHome(h))
			ed.tx.touched[h.Host] = true
		}
	}
}
