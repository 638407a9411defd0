package topology

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

// Lineage is the version history of a copy's data. Comparing two of them shows whether a mirror or backup is older, newer or
// has diverged. The empty value means unknown, as earlier releases record none. internal/data/volumes/DESIGN.md explains its use.
//
// The format is "ID:BRANCH.POSITION:BRANCH.POSITION...", in hex, oldest branch first. ID names the data set. A branch,
// called a timeline as in PostgreSQL, starts at each restore or failover, for example. Its position is a counter of the
// changes made on it. The type is a string so that structs which contain it stay comparable.
type Lineage string

// Relation describes how two states of a copy's data are related by their lineage.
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
	// maxLineageBranches limits how many branches a lineage remembers. Forgetting a branch is safe: old data from it then
	// looks diverged rather than outdated, so it is not overwritten.
	maxLineageBranches = 32
	// endOfBranch is the largest position on a branch of a lineage. It means "includes every change ever made on this
	// branch".
	endOfBranch = math.MaxUint32
)

type lineageBranch struct {
	id       uint64
	position uint32
}

// parse decodes a lineage into the id of the data set and its list of branches. The list is nil if the text is empty or
// malformed.
func (l Lineage) parse() (dataSetID uint64, branches []lineageBranch) {
	parts := strings.SplitN(string(l), ":", maxLineageBranches+1)
	dataSetID, _ = strconv.ParseUint(parts[0], 16, 64) // parse errors are caught below, by re-encoding the result and comparing
	for _, part := range parts[1:] {
		name, positionText, _ := strings.Cut(part, ".")
		id, _ := strconv.ParseUint(name, 16, 64)
		position, _ := strconv.ParseUint(positionText, 16, 32)
		branches = append(branches, lineageBranch{id, uint32(position)})
	}
	if encodeLineage(dataSetID, branches) != l {
		return 0, nil
	}
	return dataSetID, branches
}

func encodeLineage(dataSetID uint64, branches []lineageBranch) Lineage {
	if len(branches) == 0 {
		return ""
	}
	b := strconv.AppendUint(nil, dataSetID, 16)
	for _, t := range branches {
		b = strconv.AppendUint(append(b, ':'), t.id, 16)
		b = strconv.AppendUint(append(b, '.'), uint64(t.position), 16)
	}
	return Lineage(b)
}

// FirstBranchID returns the id of the first branch in the data's lineage, or 0 if the lineage is unknown. The id stays the same
// across moves and restores. It changes only when the copy starts over with empty volumes.
func (l Lineage) FirstBranchID() uint64 {
	if _, branches := l.parse(); branches != nil {
		return branches[0].id
	}
	return 0
}

// HasOnlyInitialBranches reports whether the data has been through no restore, failover, move or agent restart since it was created. Each of
// those adds a branch to the lineage. The first round adds one too, so up to two branches are normal.
func (l Lineage) HasOnlyInitialBranches() bool {
	_, branches := l.parse()
	return len(branches) == 1 || len(branches) == 2
}

// Compare returns whether l is the same as other, older, newer, forked or unrelated. An unknown Lineage is unrelated to
// every other.
func (l Lineage) Compare(other Lineage) Relation {
	identity, branches := l.parse()
	otherIdentity, otherBranches := other.parse()
	if branches == nil || otherBranches == nil || identity != otherIdentity {
		return RelationUnrelated
	}
	switch older, newer := descendsFromOrEquals(otherBranches, branches), descendsFromOrEquals(branches, otherBranches); {
	case older && newer:
		return RelationSame
	case older:
		return RelationOlder
	case newer:
		return RelationNewer
	}
	return RelationForked
}

// descendsFromOrEquals reports whether the first lineage contains the state at which the second one ends.
func descendsFromOrEquals(history, other []lineageBranch) bool {
	last := other[len(other)-1]
	return slices.ContainsFunc(history, func(t lineageBranch) bool { return t.id == last.id && t.position >= last.position })
}

// MarkLatestDataVersions finds the latest versions among several lineages, like the branch heads in git. Element i of the result is true
// if no other lineage in the list continues list[i]. Duplicates get the same answer. An empty (unknown) lineage always gets
// false.
func MarkLatestDataVersions(list []Lineage) []bool {
	// For each branch, find the lowest position that no lineage in the list has moved past. Lineages that end before that
	// position are outdated.
	type key struct{ identity, timeline uint64 }
	minHeadPosition := map[key]uint64{}
	for _, l := range list {
		identity, branches := l.parse()
		for i, t := range branches {
			first := uint64(t.position)
			if i < len(branches)-1 { // another branch continues from here, so this position is outdated too
				first++
			}
			minHeadPosition[key{identity, t.id}] = max(minHeadPosition[key{identity, t.id}], first)
		}
	}

	tips := make([]bool, len(list))
	for i, l := range list {
		if identity, branches := l.parse(); branches != nil {
			last := branches[len(branches)-1]
			tips[i] = uint64(last.position) >= minHeadPosition[key{identity, last.id}]
		}
	}
	return tips
}

// HasAllWritesOf reports whether this data contains every write that the other data does, that is, whether it is the same version
// or a later one.
func (l Lineage) HasAllWritesOf(other Lineage) bool {
	r := l.Compare(other)
	return r == RelationSame || r == RelationNewer
}

// IsLinearHistory reports whether the compared lineages have not diverged: they are equal, or one continues the other.
func (r Relation) IsLinearHistory() bool { return r != RelationForked && r != RelationUnrelated }

// RestartHistory returns the lineage for a copy that starts over with empty volumes. All earlier branches are replaced by a single new
// one, whose id must never have been used before. The id of the data set is kept. If there is none yet, the branch's id
// serves as that too.
func (l Lineage) RestartHistory(branchID uint64) Lineage {
	identity, branches := l.parse()
	if branches == nil {
		identity = branchID
	}
	return encodeLineage(identity, []lineageBranch{{id: branchID}})
}

// Fork returns the lineage with a new branch that starts from the current version of the data. An empty (unknown) lineage
// stays empty.
func (l Lineage) Fork(branchID uint64) Lineage {
	identity, branches := l.parse()
	if branches == nil {
		return ""
	}
	if len(branches) == maxLineageBranches {
		branches = slices.Delete(branches, 1, 2) // drop the second-oldest branch; the oldest must stay, as it names the backup series
	}
	return encodeLineage(identity, append(branches, lineageBranch{id: branchID}))
}

// Next returns the lineage advanced by one change on its current branch. Only the host that created the branch may advance
// it.
func (l Lineage) Next() Lineage {
	return l.withPositionOnBranch(func(p uint32) uint32 { return min(p, endOfBranch-1) + 1 })
}

// AtEndOfBranch returns the lineage extended to the very end of its current branch. The result is at least as new as every version
// on that branch.
func (l Lineage) AtEndOfBranch() Lineage {
	return l.withPositionOnBranch(func(uint32) uint32 { return endOfBranch })
}

// AtStartOfBranch returns the lineage rewound to the start of its current branch.
func (l Lineage) AtStartOfBranch() Lineage {
	return l.withPositionOnBranch(func(uint32) uint32 { return 0 })
}

func (l Lineage) withPositionOnBranch(update func(uint32) uint32) Lineage {
	identity, branches := l.parse()
	if n := len(branches); n > 0 {
		branches[n-1].position = update(branches[n-1].position)
	}
	return encodeLineage(identity, branches)
}

// ParseLineage validates the text form of a lineage. For malformed text it returns the empty value, which means
// "unknown".
func ParseLineage(text string) Lineage {
	return encodeLineage(Lineage(text).parse())
}
