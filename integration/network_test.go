package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/imagelife"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/paths"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// besideALAN returns a mesh of two hosts, and a neighbour without an agent.
func besideALAN(t *testing.T) (h1, h2, lan *rig.Host) {
	r := rig.New(t, 3)
	all := r.Hosts
	for _, h := range all {
		if out, err := h.Run("sh", "-ec", "cd /proc/sys/net/ipv4; echo 0 >ip_forward; echo 1 >conf/all/rp_filter"); err != nil {
			t.Fatal(out, err)
		}
	}
	r.Hosts = all[:2]
	defer func() { r.Hosts = all }()
	r.Start()
	return all[0], all[1], all[2]
}

func TestCopiesInNetworkNamespacesAreReachable(t *testing.T) {
	t.Parallel()
	image := images.Archive(t, "static")
	h1, h2, lan := besideALAN(t)
	machine := func(h *rig.Host) paths.Machine { return paths.Machine{Name: h.Name, Netns: h.Netns(), Addr: h.Addr} }
	const traces = "nft list ruleset; ip -o link | cut -d: -f2; ip route; ip rule; cat /proc/sys/net/ipv4/conf/eth0/forwarding"
	before := paths.Sh(t, paths.Place{Netns: h2.Netns()}, traces)
	n := paths.Deploy(t, paths.Mesh{H1: machine(h1), H2: machine(h2), LAN: machine(lan), Image: image, Ganglion: h1.Must, File: h1.File})
	expect := func(when string, errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatalf("%s:\n%v", when, err)
		}
	}
	expect("with agents", n.Open(), n.Closed())
	reachesAppsOfHosts(t, h1, n, image)
	n.OverSecondUplinks(t)
	n.BesideLaterRoutes(t, func() string { out, why, _ := h1.CLI("hosts"); return out + why }, func() { h1.StopAgent(); h1.StartAgent() })

	h1.StopAgent()
	h2.Kill()
	expect("without agents", n.Open(), n.Closed())
	paths.Sh(t, n.H1, "nft flush ruleset")
	paths.Sh(t, n.H2, "nft flush ruleset; echo 1 >/proc/sys/net/ipv4/ip_forward; echo 0 >/proc/sys/net/ipv4/ip_forward")
	expect("without agents and rules", n.ClosedWithoutRules(t))
	h1.StartAgent()
	h2.StartAgent()
	rig.Await(t, n.Open)
	expect("with new agents", n.Closed())

	for _, app := range []string{"db", "blogdb", "plain"} {
		h1.Must("delete", "--yes", app)
	}
	h2.Must("leave", "--yes")
	rig.Await(t, func() error {
		if after := paths.Sh(t, n.H2, traces); after != before {
			return fmt.Errorf("before:\n%s\nafter leave:\n%s", before, after)
		}
		return nil
	})
}

func TestProjectNetworksAreListedAndPublishedPortConflictsRefused(t *testing.T) {
	t.Parallel()
	image := images.Archive(t, "static")
	h1, h2, lan := besideALAN(t)
	machine := func(h *rig.Host) paths.Machine { return paths.Machine{Name: h.Name, Netns: h.Netns(), Addr: h.Addr} }
	p := paths.DeployProjects(t, paths.Mesh{H1: machine(h1), H2: machine(h2), LAN: machine(lan), Image: image, Ganglion: h1.Must, File: h1.File})
	shown := h1.Must("status", "store-proxy") + h1.Must("services")
	for _, want := range []string{"Networks: edge (external), front", "0.0.0.0:10000-10100", "back (internal)"} {
		if !strings.Contains(shown, want) {
			t.Errorf("status and services lack %q:\n%s", want, shown)
		}
	}
	for publish, want := range map[string]string{
		"10100": `app store-proxy of set "store" publishes its port rtp at 10000-10100`, "7953": "is ganglion's DNS port",
	} {
		dir := t.TempDir() // a package that the mesh lacks
		if err := os.WriteFile(dir+"/run", []byte("#!/bin/sh\n"), 0o755); err != nil {
			t.Fatal(err)
		}
		file := h1.File("late.hcl", fmt.Sprintf(`app "late" {
  run {
    image   = %q
    network = "own"
  }
  port "p" {
    static   = 80
    protocol = "udp"
    publish  = %q
  }
}
app "packed" {
  run {
    artifact = %q
    command  = ["./run"]
  }
}`, image, publish, dir))
		for _, command := range []string{"plan", "apply"} {
			if out, why, code := h1.CLI(command, file); code == 0 || !strings.Contains(why, want) || strings.Contains(out+why, "sha256:") { // a push prints its digest
				t.Errorf("%s at %s: exit %d, want only %q:\n%s%s", command, publish, code, want, out, why)
			}
		}
	}

	h1.StopAgent()
	h1.StartAgent()
	p.Update()
	h1.Reboot()
	rig.Await(t, p.Check)
}

// reachesAppsOfHosts has the copies of both hosts call an app on the network of h2.
func reachesAppsOfHosts(t *testing.T, h1 *rig.Host, n *paths.Net, image string) {
	h1.Must("apply", "--set", "shop", h1.File("plain.hcl", fmt.Sprintf(`app "plain" {
  run {
    image   = %q
    network = "host"
    env     = { PORT = "${port.http}" }
  }
  port "http" {}
  check "tcp" {}
  place { host = "h2" }
  update { healthy_for = "100ms" }
}`, image)))
	addr := awaitBackends(t, h1, "plain", 1)
	for _, from := range []paths.Place{n.Web, n.DB} {
		rig.Await(t, func() error {
			_, err := askImage(t.Context(), from.Netns, "static", addr)
			return err
		})
	}
}

func askImage(ctx context.Context, netns, image, addr string) (images.Answer, error) {
	conn, err := rig.DialIn(ctx, netns, "tcp", addr)
	if err != nil {
		return images.Answer{}, err
	}
	return images.Ask(image, conn)
}

// One host runs two PostgreSQL at port 5432, and one copy of nginx at port 80 that is updated under requests.
func TestImagesWithFixedPortsShareAHostAndAreUpdated(t *testing.T) {
	t.Parallel()
	postgres, nginx := images.Archive(t, "postgres"), images.Archive(t, "nginx")
	r := rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]
	var databases strings.Builder
	for _, publish := range []string{"5432", "5433"} {
		fmt.Fprintf(&databases, `app "db%[1]s" {
  run {
    image   = %q
    network = "own"
    env     = { POSTGRES_PASSWORD = %q }
  }
  port "pg" {
    static  = 5432
    publish = "127.0.0.1:%[1]s"
  }
  check "tcp" { grace = "2m" }
  update { healthy_for = "100ms" }
}
`, publish, postgres, images.Password)
	}
	h.Must("apply", h.File("db.hcl", databases.String()))
	hits := func(addr string) (n int) {
		rig.Await(t, func() error {
			answer, err := askImage(t.Context(), h.Netns(), "postgres", addr)
			n = answer.Hits
			return err
		})
		return n
	}
	if got := fmt.Sprint(hits("127.0.0.1:5432"), hits("127.0.0.1:5432"), hits("127.0.0.1:5433")); got != "1 2 1" {
		t.Errorf("rows in the first database, again, and in the second: %s", got)
	}

	release := func(version int) {
		h.Must("apply", h.File("web.hcl", fmt.Sprintf(`app "web" {
  run {
    image   = %q
    network = "own"
    env     = { RELEASE = "%d" }
  }
  port "http" {
    static  = 80
    publish = "8080"
  }
  check "tcp" {}
  update { healthy_for = "100ms" }
}`, nginx, version)))
	}
	release(0)
	ask := func() error {
		_, err := askImage(t.Context(), h.Netns(), "nginx", h.Addr+":8080")
		return err
	}
	rig.Await(t, ask)
	updating, updated := context.WithCancel(t.Context())
	var client sync.WaitGroup
	defer client.Wait()
	defer updated()
	client.Go(func() {
		requests := 0
		for pace := time.Tick(5 * time.Millisecond); updating.Err() == nil; requests++ {
			if err := ask(); err != nil {
				t.Errorf("request %d: %v", requests, err)
				return
			}
			<-pace
		}
		t.Logf("%d requests", requests)
	})
	updates := 3
	if *imagelife.All {
		updates = 20
	}
	for version := range updates {
		release(version + 1)
	}
}

func TestPublishedPortThatIsTaken(t *testing.T) {
	t.Parallel()
	nginx := images.Archive(t, "nginx")
	r := rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]
	other, err := rig.ListenIn(h.Netns(), "tcp", "127.0.0.53:8053")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	const trouble = "CRITICAL: No host can publish a port of web. port http of app web is not published"
	stdout, stderr, _ := h.CLI("apply", h.File("web.hcl", fmt.Sprintf(`app "web" {
  run {
    image   = %q
    network = "own"
  }
  port "http" {
    static  = 80
    publish = "8053"
  }
}`, nginx)))
	if strings.Contains(stdout, "answers at") || !strings.Contains(stderr, trouble) {
		t.Errorf("apply:\n%s%s", stdout, stderr)
	}
	if stdout, _, _ = h.CLI("status", "--check"); !strings.Contains(stdout, trouble) {
		t.Errorf("status --check: %s", stdout)
	}
}
