package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

const (
	// maxPlaces is how many hosts fit on the ring with their names. A larger mesh is grouped by zone.
	maxPlaces = 12
	// maxZones leaves each zone two places, so that a path within it can be drawn.
	maxZones    = maxPlaces / 2
	maxMapLines = 30
	zoneLabel   = "zone"
	roleLeader  = "leader"

	networkProblem = "network problem"
)

// MeshMap is the picture of the mesh: a ring of places, with hosts on them and broken paths between them. The place of a
// host depends on its name and its zone, and not on its state.
type MeshMap struct {
	Places int       `json:"places"`
	Zones  []MapZone `json:"zones,omitempty"` // set if the hosts are grouped; each zone has an equal share of the places
	Nodes  []MapNode `json:"nodes"`           // of a grouped mesh, only the leader and the hosts with a fault
	Paths  []MapPath `json:"paths,omitempty"` // the broadest faults first

	// Text and Lines say in words what the picture shows.
	Text  string    `json:"text"`
	Lines []MapLine `json:"lines,omitempty"`
}

// MapZone is a zone, or several zones with neighbouring names.
type MapZone struct {
	Name  string `json:"name"` // empty if no host of the mesh has a zone
	Hosts int    `json:"hosts"`
}

// MapNode is a host, or all hosts of a zone for which no place is left.
type MapNode struct {
	Place  int            `json:"place"`
	Name   string         `json:"name"`
	Word   string         `json:"word,omitempty"` // the host's fault, or its role
	Level  troubles.Level `json:"level"`
	Leader bool           `json:"leader,omitempty"`
}

// MapPath is a broken path between two places.
type MapPath struct {
	Ends  [2]int         `json:"ends"`
	Word  string         `json:"word"`
	Level troubles.Level `json:"level"`
}

// MapLine describes a fault in the picture.
type MapLine struct {
	Level  troubles.Level `json:"level"`
	Text   string         `json:"text"`
	Detail string         `json:"detail,omitempty"`
}

func buildMap(in Input) MeshMap {
	hosts := slices.SortedFunc(slices.Values(in.Hosts), func(a, b api.Host) int { return phrase.CompareNames(a.Name, b.Name) })
	paths := findBrokenPaths(hosts)
	b := mapBuilder{pathCounts: countPathsByHost(paths), placeOf: map[string]int{}, MeshMap: MeshMap{Nodes: []MapNode{}}}

	if len(hosts) <= maxPlaces {
		b.Places = len(hosts)
		for place, h := range hosts {
			b.addHost(h, place)
		}
	} else {
		b.addZones(hosts)
	}
	b.addPaths(paths)

	b.Lines = append(describePaths(paths), b.describeHosts(hosts)...)
	slices.SortStableFunc(b.Lines, func(x, y MapLine) int { return x.Level.Compare(y.Level) })
	if more := len(b.Lines) - maxMapLines; more > 1 {
		b.Lines = append(b.Lines[:maxMapLines], MapLine{Level: troubles.Warning, Text: fmt.Sprint("There are ", more, " more faults; ganglion hosts lists all.")})
	}
	b.Text = summarizeMap(in, len(paths), len(b.Lines))
	return b.MeshMap
}

type mapBuilder struct {
	MeshMap
	pathCounts map[string]int // the broken paths of each host
	placeOf    map[string]int
}

// faultOf returns a word for the fault of a host itself, or "".
func (b *mapBuilder) faultOf(h api.Host) (string, troubles.Level) {
	switch {
	case h.Status == hostFailed:
		return "lost", troubles.Critical
	case h.Cordon != nil:
		return "cordoned", troubles.Warning
	case h.Status == hostSuspect:
		return hostSuspect, troubles.Warning
	case b.pathCounts[h.Name] == 0 && slices.ContainsFunc(h.Notes, func(n api.Note) bool { return n.Kind == troubles.HostNetwork }):
		return networkProblem, troubles.Warning
	}
	return "", troubles.Well
}

func (b *mapBuilder) addHost(h api.Host, place int) {
	node := MapNode{Place: place, Name: h.Name, Leader: h.Role == roleLeader}
	node.Word, node.Level = b.faultOf(h)
	if state := hostState(h); node.Word == "" && state != hostAlive {
		node.Word = state
	}
	if node.Leader {
		node.Word = strings.TrimSuffix(roleLeader+", "+node.Word, ", ")
	}
	b.Nodes, b.placeOf[h.Name] = append(b.Nodes, node), place
}

// addZones gives each zone an equal share of the places. Beyond maxZones, zones with neighbouring names share one.
func (b *mapBuilder) addZones(hosts []api.Host) {
	byZone := map[string][]api.Host{}
	for _, h := range hosts {
		byZone[h.Labels[zoneLabel]] = append(byZone[h.Labels[zoneLabel]], h)
	}
	names := slices.SortedFunc(maps.Keys(byZone), phrase.CompareNames)
	groups := slices.Collect(slices.Chunk(names, (len(names)+maxZones-1)/maxZones))

	places := maxPlaces / len(groups)
	for _, group := range groups {
		var members []api.Host
		for _, name := range group {
			members = append(members, byZone[name]...)
		}
		zone := MapZone{Name: group[0], Hosts: len(members)}
		if len(names) > 1 {
			zone.Name = cmp.Or(zone.Name, "no zone")
		}
		if len(group) > 1 {
			zone.Name += " to " + group[len(group)-1]
		}
		b.addHostsOfZone(members, b.Places, places)
		b.Zones, b.Places = append(b.Zones, zone), b.Places+places
	}
}

// addHostsOfZone puts the hosts with a fault, and the leader, on the places from first on. Each takes the next free place
// from the one that its position in the zone gives it.
func (b *mapBuilder) addHostsOfZone(members []api.Host, first, places int) {
	var shown []api.Host
	preferred := map[string]int{}
	for i, h := range members {
		if fault, _ := b.faultOf(h); fault != "" || b.pathCounts[h.Name] > 0 || h.Role == roleLeader {
			shown, preferred[h.Name] = append(shown, h), i*places/len(members)
		}
	}

	var rest []api.Host
	if len(shown) > places {
		slices.SortStableFunc(shown, func(x, y api.Host) int {
			_, levelX := b.faultOf(x)
			_, levelY := b.faultOf(y)
			return cmp.Or(b.pathCounts[y.Name]-b.pathCounts[x.Name], levelX.Compare(levelY))
		})
		if shown = slices.DeleteFunc(shown, b.isOnlyLeader); len(shown) > places { // the text names the leader
			shown, rest = shown[:places-1], shown[places-1:]
		}
	}
	if i := slices.IndexFunc(shown, func(h api.Host) bool { return h.Role == roleLeader }); i > 0 { // a new fault must not move the leader
		shown = slices.Concat(shown[i:i+1], shown[:i], shown[i+1:])
	}

	taken := make([]bool, places)
	take := func(place int) int {
		for taken[place] {
			place = (place + 1) % places
		}
		taken[place] = true
		return first + place
	}
	for _, h := range shown {
		b.addHost(h, take(preferred[h.Name]))
	}
	if len(rest) > 0 {
		node := MapNode{Place: take(places - 1), Name: fmt.Sprint(len(rest), " more"), Word: "with faults", Level: troubles.Warning}
		b.Nodes = append(b.Nodes, node)
		for _, h := range rest {
			b.placeOf[h.Name] = node.Place
		}
	}
}

func (b *mapBuilder) isOnlyLeader(h api.Host) bool {
	fault, _ := b.faultOf(h)
	return fault == "" && b.pathCounts[h.Name] == 0
}

// addPaths draws one line between two places, for the broadest fault between their hosts.
func (b *mapBuilder) addPaths(paths []brokenPath) {
	for _, p := range paths {
		from, to := b.placeOf[p.ends[0]], b.placeOf[p.ends[1]]
		ends := [2]int{min(from, to), max(from, to)}
		if from != to && !slices.ContainsFunc(b.Paths, func(drawn MapPath) bool { return drawn.Ends == ends }) {
			b.Paths = append(b.Paths, MapPath{Ends: ends, Word: wordingOf(p.fault).word, Level: levelOfFault(p.fault)})
		}
	}
}

// describeHosts returns one sentence for the hosts with the same fault.
func (b *mapBuilder) describeHosts(hosts []api.Host) (lines []MapLine) {
	names, levels := map[string][]string{}, map[string]troubles.Level{}
	for _, h := range hosts {
		if fault, level := b.faultOf(h); fault != "" {
			names[fault], levels[fault] = append(names[fault], h.Name), level
		}
	}
	for _, fault := range slices.Sorted(maps.Keys(names)) {
		verb := phrase.Plural(len(names[fault]), " is ", " are ")
		if fault == networkProblem {
			verb = phrase.Plural(len(names[fault]), " has a ", " have a ")
		}
		lines = append(lines, MapLine{Level: levels[fault], Text: phrase.FormatHostList(names[fault]) + verb + fault + "."})
	}
	return lines
}

func summarizeMap(in Input, paths, faults int) string {
	const unknown = " The present state of the paths is not known."
	i := slices.IndexFunc(in.Hosts, func(h api.Host) bool { return h.Role == roleLeader })
	if i < 0 {
		return "No leader answers." + unknown
	}
	switch leader := in.Hosts[i].Name; {
	case in.Fault != nil:
		return "The leader was " + leader + "." + unknown
	case paths > 0:
		return "The leader is " + leader + ", and " + phrase.Count(paths, "path is", "paths are") + " cut or avoided."
	case faults == 0 && slices.ContainsFunc(in.Hosts, func(h api.Host) bool { return h.Worker }):
		return "The leader is " + leader + ". It knows of no broken path, but it ignores the paths that workers report."
	case faults == 0 && len(in.Hosts) > 1:
		return "The leader is " + leader + ". No host reports a broken path."
	default:
		return "The leader is " + leader + "."
	}
}
