package intent

import (
	"strings"
	"testing"
)

func container(run Run, ports map[string]Port) App {
	run.Image = "web"
	return App{Name: "web", Run: run, Ports: ports}
}

func published(at HostPort) App {
	return container(Run{Network: NetworkOwn}, map[string]Port{"http": {Static: 80, Publish: at}})
}

func TestContainerFieldsAreValidated(t *testing.T) {
	own, host := Run{Network: NetworkOwn}, Run{Network: NetworkHost}
	sysctl := func(network, name, value string) App {
		return container(Run{Network: network, Sysctls: map[string]string{name: value}}, nil)
	}
	tmpfs := func(list ...Tmpfs) App { return container(Run{Tmpfs: list}, nil) }
	everywhere, covered := published("80"), tmpfs(Tmpfs{Path: "/data"})
	everywhere.PerHost, everywhere.Update.Strategy = true, StrategyBlueGreen
	ports := func(run Run, a, b Port) App { return container(run, map[string]Port{"a": a, "b": b}) }
	joined := func(run Run, name string, aliases ...string) App {
		a := container(run, nil)
		a.Service, a.Networks = "My_web.1", map[string]Network{name: {Aliases: aliases}}
		return a
	}
	covered.Volumes = map[string]Volume{"data": {Path: "/data"}}
	for _, c := range []struct {
		want string
		app  App
	}{
		{"", published("127.0.0.1:8080")},
		{"", everywhere},
		{`write publish = "8080" for the hosts, and static = 80`, published("8080:80")},
		{`write publish = "127.0.0.1:8080" for the hosts`, published("127.0.0.1:8080:80/tcp")},
		{"over IPv4 only", published("[::]:8080")},
		{"over IPv4 only", published("[::ffff:10.0.0.1]:8080")},
		{"is a range", published("8000-8010")},
		{"names a protocol", published("53/udp")},
		{"is not a port from 1 to 65535", published("0")},
		{"is not a port from 1 to 65535", published("65536")},
		{"is not a port from 1 to 65535", published("localhost:80")},
		{"is no address of a host", published("224.0.0.251:5353")},
		{`add network = "own" to run`, container(host, map[string]Port{"http": {Publish: "80"}})},
		{"nothing reaches a copy", container(Run{Network: NetworkNone}, map[string]Port{"http": {}})},
		{`port "a" is published at 80 already`, container(own, map[string]Port{"a": {Publish: "80"}, "b": {Publish: "127.0.0.1:80"}})},
		{"", container(own, map[string]Port{"a": {Publish: "10.0.0.1:80"}, "b": {Publish: "127.0.0.1:80"}, "c": {Publish: "80", Protocol: ProtocolUDP}})},
		{"", ports(own, Port{Static: 80, Publish: "80"}, Port{Static: 80, Publish: "8080"})},
		{`80 is the port "a" already`, ports(host, Port{Static: 80}, Port{Static: 80})},
		{"", ports(own, Port{Static: 49152, Publish: "49152", Count: 16384}, Port{Publish: "49151"})},
		{"published at 100-109 already", ports(own, Port{Static: 1, Publish: "100", Count: 10}, Port{Publish: "109"})},
		{"would end above 65535", ports(own, Port{Static: 65535, Publish: "1", Count: 2}, Port{})},
		{"32768 ports in all", ports(own, Port{Static: 1, Publish: "1", Count: 20000}, Port{Static: 1, Publish: "30000", Count: 20000})},
		{"a range needs static", ports(own, Port{Publish: "1", Count: 2}, Port{})},
		{"add publish", ports(own, Port{Static: 1, Count: 2}, Port{})},
		{"or remove local", ports(own, Port{Local: true}, Port{})},
		{`network of app "vpn"; declare the port there`, ports(Run{Network: "app:vpn"}, Port{}, Port{})},
		{"", joined(own, "Back_end.1", "db.example.org", "A_b")},
		{"is not a name", joined(own, "a b")},
		{"is not a name", joined(own, "a", "db\n10.0.0.1 other")},
		{`for an image with network = "own"`, joined(host, "a")},
		{"", container(Run{ExtraHosts: map[string]string{"host.docker.internal": HostGateway, "six": "::1"}}, nil)},
		{"is not an IP address", container(Run{ExtraHosts: map[string]string{"a": "fe80::1%\nx"}}, nil)},
		{"", container(Run{Network: NetworkOwn, DNS: []string{"127.0.0.1", "2001:db8::53"}}, nil)},
		{"without a port", container(Run{Network: NetworkOwn, DNS: []string{"10.0.0.1:53"}}, nil)},
		{"own resolver", container(Run{Network: NetworkOwn, DNS: []string{"127.0.0.11"}}, nil)},
		{"declare run.dns there", container(Run{Network: "app:vpn", DNS: []string{"10.0.0.1"}}, nil)},
		{`bridge is network = "own"`, container(Run{Network: "bridge"}, nil)},
		{"want default or unconfined", container(Run{Seccomp: "./profile.json"}, nil)},
		{"", container(Run{Hostname: "db-${copy.n}.example.org"}, nil)},
		{"is not a hostname", container(Run{Hostname: "${host.name}"}, nil)},
		{"is not a hostname", container(Run{Hostname: "db\n10.0.0.1 other"}, nil)},
		{"at most 64", container(Run{Hostname: strings.Repeat("a", 61) + "${copy.n}"}, nil)},
		{"write a unit", container(Run{ShmSize: 64}, nil)},
		{"", sysctl(NetworkNone, "net.core.somaxconn", "1024")},
		{"", sysctl("", "kernel.sem", "250 32000 100 128")},
		{"would change the host's network", sysctl(NetworkHost, "net.core.somaxconn", "1024")},
		{"applies to the whole host", sysctl(NetworkOwn, "vm.max_map_count", "262144")},
		{"is not the name of a sysctl", sysctl(NetworkOwn, "net./../vm.swappiness", "1")},
		{"a value is required", sysctl(NetworkOwn, "fs.mqueue.msg_max", "")},
		{"", tmpfs(Tmpfs{Path: "/run", Size: MiB, Mode: "755"})},
		{"write an absolute path", tmpfs(Tmpfs{Path: "/run/../.."})},
		{"run.shm_size", tmpfs(Tmpfs{Path: "/dev/shm"})},
		{"belongs to the kernel", tmpfs(Tmpfs{Path: "/proc/sys"})},
		{"declared twice", tmpfs(Tmpfs{Path: "/run"}, Tmpfs{Path: "/a"}, Tmpfs{Path: "/run"})},
		{"is not a mode", tmpfs(Tmpfs{Path: "/run", Mode: "755,dev"})},
		{`volume "data" too`, covered},
		{"run.network is for an app with run.image", App{Name: "web", Run: Run{Command: []string{"true"}, Network: NetworkOwn}}},
		{"run.read_only is for an app with run.image", App{Name: "web", Run: Run{Command: []string{"true"}, ReadOnly: true}}},
	} {
		if err := c.app.Validate(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v %+v: %v, want %q", c.app.Run, c.app.Ports, err, c.want)
		}
	}
}

func TestWhichContainerSettingsChangeTheVersion(t *testing.T) {
	// The releases without networks give this app the same version.
	plain := container(Run{}, map[string]Port{"http": {Static: 80}})
	if got := plain.Version(); got != "e03ec0e10db5" {
		t.Errorf("version %s", got)
	}
	for _, same := range [][2]App{
		{plain, container(Run{Network: NetworkHost, Seccomp: SeccompUnconfined}, plain.Ports)},
		{container(Run{Network: NetworkOwn}, nil), container(Run{Network: NetworkOwn, Seccomp: SeccompDefault}, nil)},
		{published("8080"), published("0.0.0.0:8080")},
		{
			container(Run{Tmpfs: []Tmpfs{{Path: "/a"}, {Path: "/b", Mode: "0755"}}}, nil),
			container(Run{Tmpfs: []Tmpfs{{Path: "/b", Mode: "755"}, {Path: "/a", Mode: "1777"}}}, nil),
		},
	} {
		if diff := Diff(Intents{Apps: same[:1]}, Intents{Apps: same[1:]}); len(diff) > 0 || same[0].Version() != same[1].Version() {
			t.Errorf("%+v differs: %+v", same[1], diff)
		}
	}
	if published("").Version() != published("8080").Version() || published("").Version() == plain.Version() {
		t.Error("publish belongs to no version, and network does")
	}
}

func TestPublishedPortIsParsedFromJSON(t *testing.T) {
	for value, want := range map[string]HostPort{`8080`: "8080", `8080.0`: "8080", `"127.0.0.1:80"`: "127.0.0.1:80", `true`: "", `80.5`: ""} {
		in, err := ParseJSON([]byte(`{"apps":[{"name":"web","run":{"sysctls":{"net.a":"0"}},"ports":{"http":{"publish":` + value + `}}}]}`))
		if (err != nil) != (want == "") || err == nil && in.Apps[0].Ports["http"].Publish != want {
			t.Errorf("%s: %+v, %v", value, in, err)
		}
	}
}

// A rollback gives a valid app, whichever network the two versions have.
func TestRollbackAcrossNetworkModesGivesAValidApp(t *testing.T) {
	onHost := container(Run{}, map[string]Port{"http": {Static: 80}})
	two := container(Run{Network: NetworkOwn}, map[string]Port{"admin": {Publish: "81"}, "http": {Publish: "80"}})
	ranged := published("81")
	ranged.Ports["http"], ranged.Networks = Port{Static: 80, Publish: "81", Count: 9}, map[string]Network{"back": {}}
	for _, c := range []struct {
		now, made App
		want      HostPort
	}{
		{published("81"), published("80"), "81"},
		{published("81"), onHost, ""},
		{onHost, published("80"), "80"},
		{published("81"), two, ""},
		{ranged, two, ""},
		{ranged, onHost, ""},
	} {
		back := c.now.WithPortsOf(c.made)
		if back.Run = c.made.Run; back.Ports["http"].Publish != c.want || back.Validate() != nil {
			t.Errorf("from %+v to %+v: %+v, %v", c.now.Ports, c.made.Ports, back.Ports, back.Validate())
		}
	}
}

func TestDoubtfulNetworkSettingsCauseWarnings(t *testing.T) {
	announces := published("80")
	announces.Run.Args = []string{"${host.addr}:80"}
	internal := published("80")
	internal.Networks = map[string]Network{"back": {Internal: true}}
	for want, app := range map[string]App{
		"is not published":  internal,
		"":                  announces,
		"use 0.0.0.0":       container(Run{Network: NetworkOwn, Args: []string{"${host.addr}:80"}}, nil),
		"cannot be reached": container(Run{Network: NetworkNone, Args: []string{"${app.db.pg}"}}, nil),
	} {
		if got := (Intents{Apps: []App{app}}).Warnings(); (len(got) == 0) != (want == "") || want != "" && !strings.Contains(got[0].Why, want) {
			t.Errorf("%+v: %v, want %q", app.Run, got, want)
		}
	}
}
