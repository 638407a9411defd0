package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func TestHostAddPlansOrRefusesEachMachineByItsState(t *testing.T) {
	mesh := Mesh{ID: "m", Hosts: []api.Host{{Name: "old", Role: "leader", Version: "v1"}, {Name: "half", Status: "joining"}}}
	packages := []Package{
		{Path: "2.deb", Format: "deb", Arch: "amd64", Release: "v2", Built: time.Unix(2, 0)},
		{Path: "1.deb", Format: "deb", Arch: "amd64", Release: "v1", Built: time.Unix(1, 0)},
		{Path: "2.rpm", Format: "rpm", Arch: "amd64", Release: "v2", Built: time.Unix(2, 0)},
		{Path: "3.rpm", Format: "rpm", Arch: "amd64", Release: "v3", Built: time.Unix(3, 0)},
	}
	member := func(id, blocks string) func(*Machine) {
		return func(m *Machine) {
			m.Current, m.Enrolled, m.Config.HostBlocks, m.Agent = true, true, blocks, api.Version{Host: "old", Mesh: "main", MeshID: id}
		}
	}
	for want, change := range map[string]func(*Machine){
		"b restart=true join=true allow_host_blocks = true\n1.deb": func(*Machine) {},
		"3.rpm":                               func(m *Machine) { m.Format = "rpm" },
		`c restart=true join=true name = "c"`: func(m *Machine) { m.Hostname, m.Wanted = "a", "c" },
		"half restart=true join=true":         func(m *Machine) { m.Hostname = "half" },
		"old restart=true join=false allow_host_blocks = true\n-": member("m", ""),
		"old restart=false join=false -":                          member("m", "false"),
		"another mesh":                                            member("n", ""),
		"a copy of host old":                                      member("", ""),
		"with systemd":                                            func(m *Machine) { m.Systemd = false },
		"neither dpkg nor rpm":                                    func(m *Machine) { m.Format = "" },
		"the deb for arm64":                                       func(m *Machine) { m.Arch = "arm64" },
		"its architecture is armhf":                               func(m *Machine) { m.Arch = "armhf" },
		"an earlier release":                                      func(m *Machine) { m.Enrolled = true },
		"its agent does not run":                                  func(m *Machine) { m.Enrolled, m.Current = true, true },
		"init or seeds":                                           func(m *Machine) { m.Config.JoinsItself = true },
		"the same machine as root@a":                              func(m *Machine) { m.BootID = "1" },
		"as root@a is; give it another name":                      func(m *Machine) { m.Hostname = "A" },
		"named x, not y; change name":                             func(m *Machine) { m.Config.Name, m.Wanted = "x", "y" },
		"cannot name a host":                                      func(m *Machine) { m.Hostname = "b_\x1b\n" },
		"ganglion remove old --force":                             func(m *Machine) { m.Hostname = "old" },
	} {
		a := Machine{Destination: "root@a", BootID: "1", Hostname: "a", Systemd: true, Format: "deb", Arch: "amd64"}
		b := a
		b.Destination, b.BootID, b.Hostname = "root@b", "2", "B.example.com"
		change(&b)
		steps, err := Decide([]Machine{a, b}, mesh, packages)
		s, file := steps[1], "-"
		if s.Install != nil {
			file = s.Install.Path
		}
		got := fmt.Sprintf("%s restart=%v join=%v %s%s", s.Name, s.Restart, s.Join, s.Append, file)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || err != nil && strings.ContainsAny(got, "\n\x1b") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestParseConfig(t *testing.T) {
	for text, want := range map[string]Config{
		"/*\nallow_host_blocks = true\n*/\ninit = false":                                          {DataDir: "/var/lib/ganglion"},
		"\ufeffname = \"a\"\r\ndata_dir = \"/d\"\r\nallow_host_blocks = false\r\nseeds = [\"b\"]": {"a", "/d", "false", true},
		"labels = {":    {},
		"block {}":      {},
		"\xff\xfe#\x00": {},
	} {
		if got, err := ParseConfig([]byte(text)); got != want || (err != nil) != (want == Config{}) {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
	}
}

func TestAddingHostsWaitsUntilTheyAreHealthy(t *testing.T) {
	now := time.Unix(1000, 0)
	w := HostHealthChecker{Names: []string{"b", "c"}, Changed: now}
	hosts := []api.Host{{Name: "a", Role: "leader", Status: "alive"}, {Name: "b", Status: "alive"}, {Name: "c", Status: "joining"}}
	look := func(want string) {
		t.Helper()
		now = now.Add(probeTime)
		if got := fmt.Sprint(w.Check(hosts, now)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	look("{c is not alive yet [] []}")
	hosts[2].Status = "alive"
	look("{the mesh chooses its voters [] []}")
	hosts[1].Role, hosts[2].Role = "voter", "voter"
	look("{the hosts try each other's ports [] []}")
	hosts[2].Notes = []api.Note{{Kind: troubles.HostNetwork, Text: "closed"}}
	look("{c: closed [] []}")
	look("{ [c: closed] []}")
	hosts[2].Notes = []api.Note{{Kind: troubles.HostDiskLow, Text: "low"}}
	look("{ [] [c: low]}")
	hosts[1].Settings = &api.HostSettings{Waits: "frozen"}
	look("{b has yet to take its host blocks: frozen [] [c: low]}")
}
