package overview

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func meshInZones(hosts, zones int) Input {
	in := wellMesh(hosts, 0)
	in.Hosts[0].Role = roleLeader
	for i := 0; zones > 0 && i < hosts; i++ {
		in.Hosts[i].Labels = map[string]string{"zone": fmt.Sprint("z", i%zones)}
	}
	return in
}

func breakPath(in Input, from, to int, fault api.PathFault, avoided bool) {
	in.Hosts[to].BrokenPaths = append(in.Hosts[to].BrokenPaths, api.BrokenPaths{From: []string{in.Hosts[from].Name}, Fault: fault, Avoided: avoided})
}

// drawn returns the nodes, the lines between them and the text of a picture.
func drawn(m MeshMap) string {
	var parts []string
	names := map[int]string{}
	for _, n := range m.Nodes {
		names[n.Place], parts = n.Name, append(parts, strings.TrimSpace(n.Name+" "+n.Word))
	}
	for _, p := range m.Paths {
		parts = append(parts, names[p.Ends[0]]+"-"+names[p.Ends[1]]+" "+p.Word)
	}
	parts = append(parts, m.Text)
	for _, l := range m.Lines {
		parts = append(parts, strings.TrimSpace(l.Text+" "+l.Detail))
	}
	return strings.Join(parts, "|")
}

func TestThePictureNamesEachFault(t *testing.T) {
	for name, tc := range map[string]struct {
		hosts  int
		change func(in *Input)
		want   string
	}{
		"well": {3, func(*Input) {}, "h1 leader|h2|h3|The leader is h1. No host reports a broken path."},
		"both directions are one path": {3, func(in *Input) {
			breakPath(*in, 1, 2, api.PathPort, false)
			breakPath(*in, 2, 1, api.PathCut, true)
		}, "h1 leader|h2|h3|h2-h3 cut|The leader is h1, and 1 path is cut or avoided.|" +
			"The path between h2 and h3 is cut. New connections from h3 avoid it."},
		"paths that meet at a host": {3, func(in *Input) {
			breakPath(*in, 0, 2, api.PathLargePackets, false)
			breakPath(*in, 1, 2, api.PathLargePackets, false)
			in.Hosts[2].Cordon = &api.Cordon{}
		}, "h1 leader|h2|h3 cordoned|h1-h3 MTU|h2-h3 MTU|The leader is h1, and 2 paths are cut or avoided.|" +
			"The paths from h3 to h1 and h2 lose large packets.|Host h3 is cordoned."},
		"a lost host has no cut paths": {3, func(in *Input) {
			breakPath(*in, 0, 2, api.PathCut, true)
			in.Hosts[2].Status = hostFailed
		}, "h1 leader|h2|h3 lost|The leader is h1.|Host h3 is lost."},
		"a fault of the network without a path, as from a leader of 0.6": {2, func(in *Input) {
			in.Hosts[1].Notes = []api.Note{{Kind: troubles.HostNetwork}}
		}, "h1 leader|h2 network problem|The leader is h1.|Host h2 has a network problem."},
		"a worker": {2, func(in *Input) {
			in.Hosts[1].Worker = true
		}, "h1 leader|h2|The leader is h1. It knows of no broken path, but it ignores the paths that workers report."},
		"no leader": {2, func(in *Input) {
			in.Fault, in.Hosts[0].Role = &troubles.Fault{NoLeader: true}, "voter"
		}, "h1|h2|No leader answers. The present state of the paths is not known."},
		"a large mesh has only its faults": {500, func(in *Input) {
			breakPath(*in, 100, 101, api.PathUnsteady, true)
		}, "h1 leader|h101|h102|h101-h102 avoided|The leader is h1, and 1 path is cut or avoided.|" +
			"The path between h101 and h102 answers again after several outages. New connections from h101 avoid it."},
	} {
		in := meshInZones(tc.hosts, 0)
		if tc.change(&in); drawn(Build(in, now).Map) != tc.want {
			t.Errorf("%s:\ngot  %s\nwant %s", name, drawn(Build(in, now).Map), tc.want)
		}
	}
}

func TestALargeMeshIsGroupedByZone(t *testing.T) {
	for _, tc := range []struct {
		hosts, zones int
		want         string
	}{
		{12, 3, "[]"}, {13, 0, "[{ 13}]"}, {50, 3, "[{z0 17} {z1 17} {z2 16}]"},
		{70, 7, "[{z0 to z1 20} {z2 to z3 20} {z4 to z5 20} {z6 10}]"},
	} {
		if got := fmt.Sprint(buildMap(meshInZones(tc.hosts, tc.zones)).Zones); got != tc.want {
			t.Errorf("%d hosts in %d zones: got %s, want %s", tc.hosts, tc.zones, got, tc.want)
		}
	}
}

// With any faults, no two nodes share a place, each line joins two nodes, and the order of the answer does not matter. A
// fault moves neither the zones nor the leader, nor any host of a small mesh. A single broken path is always drawn.
func TestThePictureIsWholeAndStableUnderAnyFaults(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		in := meshInZones(rapid.IntRange(2, 60).Draw(t, "hosts"), rapid.IntRange(0, 14).Draw(t, "zones"))
		well, anyHost := buildMap(in), rapid.IntRange(0, len(in.Hosts)-1)
		cut := rapid.SliceOfNDistinct(anyHost, 2, 2, rapid.ID)
		first := cut.Draw(t, "first")
		if breakPath(in, first[0], first[1], api.PathCut, true); len(buildMap(in).Paths) != 1 {
			t.Fatalf("one path is cut: %s", drawn(buildMap(in)))
		}
		for _, ends := range rapid.SliceOf(cut).Draw(t, "paths") {
			breakPath(in, ends[0], ends[1], rapid.SampledFrom(api.PathFaults()).Draw(t, "fault"), true)
		}
		for _, lost := range rapid.SliceOf(anyHost).Draw(t, "lost") {
			in.Hosts[lost].Status = hostFailed
		}

		m, names := buildMap(in), map[int]string{}
		for _, n := range m.Nodes {
			before := slices.IndexFunc(well.Nodes, func(w MapNode) bool { return w.Name == n.Name })
			if names[n.Place] != "" || n.Place >= m.Places || before >= 0 && well.Nodes[before].Place != n.Place {
				t.Fatalf("%s stands on place %d: %+v", n.Name, n.Place, m)
			}
			names[n.Place] = n.Name
		}
		for _, p := range m.Paths {
			if names[p.Ends[0]] == "" || names[p.Ends[1]] == "" || p.Ends[0] == p.Ends[1] {
				t.Fatalf("a path has the ends %v: %+v", p.Ends, m)
			}
		}
		slices.Reverse(in.Hosts)
		if m.Places > maxPlaces || !slices.Equal(m.Zones, well.Zones) || !reflect.DeepEqual(m, buildMap(in)) {
			t.Fatalf("got %+v, and in the other order %+v", m, buildMap(in))
		}
	})
}
