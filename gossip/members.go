package gossip

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/serf/serf"
)

// Status is the state of a host in gossip. There is no "suspect": neither serf nor
// memberlist exposes suspicion, only its outcome.
type Status string

// The states of a member. A failed member is kept and retried for a day.
const (
	StatusAlive  Status = "alive"
	StatusFailed Status = "failed"
	StatusLeft   Status = "left"
)

// Member is one host of the mesh, this one included.
type Member struct {
	Name   string
	Addr   string // IP address
	Port   int
	Tags   map[string]string // includes the mesh id; read-only, because serf and all callers share the map
	Status Status
	Since  time.Time // when this host first saw the current status, by its own clock
}

// statusOf counts a leaving host as alive, because it still answers. Serf also lists a host as leaving, and for ever, if it
// has joined again and an old record of its leave arrives after that.
func statusOf(s serf.MemberStatus) Status {
	switch s {
	case serf.StatusAlive, serf.StatusLeaving:
		return StatusAlive
	case serf.StatusLeft:
		return StatusLeft
	}
	return StatusFailed
}

// Find returns a member by name from a list that is sorted as Pool.Members is.
func Find(members []Member, name string) (Member, bool) {
	i, ok := slices.BinarySearchFunc(members, name, func(m Member, name string) int { return cmp.Compare(m.Name, name) })
	if !ok {
		return Member{}, false
	}
	return members[i], true
}

// reconcileMembers converts serf's member list into the pool's, sorted by name, and reports whether it differs from the
// previous list. A host whose status is unchanged keeps its Since timestamp. The function is pure and compares whole lists,
// so missed events do not matter.
func reconcileMembers(previous []Member, serfMembers []serf.Member, observedAt time.Time) (members []Member, changed bool) {
	indexByName := make(map[string]int, len(previous))
	for i, m := range previous {
		indexByName[m.Name] = i
	}

	members, changed = make([]Member, len(previous), max(len(previous), len(serfMembers))), len(previous) != len(serfMembers)
	for _, m := range serfMembers {
		next := Member{
			Name: m.Name, Addr: addrPort(m.Addr, m.Port).Addr().String(), Port: int(m.Port),
			Tags: m.Tags, Status: statusOf(m.Status), Since: observedAt,
		}
		i, known := indexByName[m.Name]
		if !known {
			members, changed = append(members, next), true
			continue
		}
		if previous[i].Status == next.Status {
			next.Since = previous[i].Since
		}
		members[i], changed = next, changed || !sameMember(previous[i], next)
	}

	members = slices.DeleteFunc(members, func(m Member) bool { return m.Name == "" })
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) }) // cheap, because the list is almost sorted
	return slices.Clip(members), changed
}

func sameMember(a, b Member) bool {
	return a.Status == b.Status && a.Addr == b.Addr && a.Port == b.Port && maps.Equal(a.Tags, b.Tags)
}
