package cli

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// networked declares three copies of the image shop.
func networked(name, network, blocks string) string {
	return fmt.Sprintf("app %q {\ncount = 3\nrun {\nimage = \"shop\"\ncommand = [\"sleep\"]\nnetwork = %q\n}\n%s\n}\n", name, network, blocks)
}

func publishedAt(at string) string { return "port \"http\" {\nstatic = 80\npublish = " + at + "\n}" }

// Three copies with one fixed port run on two hosts, and every command shows where they answer.
func TestCopiesWithOwnNetworksShareAPortAndTheCLIShowsTheirAddresses(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 35}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		pushed(t, m, savedImage(t, native(image.Config{ExposedPorts: map[string]struct{}{"80/tcp": {}}}), "bin/sleep"), "shop", "4")
		expect(t, m, exitFailed, `write network = "own" in run`, networked("web", "host", ""), "plan -")
		expect(t, m, exitChanges, "ports.port-80.static", networked("web", "own", ""), "plan -")
		expect(t, m, exitFailed, "static = 80, which takes no port of the host", networked("web", "own", `port "http" {}`), "plan -")
		expect(t, m, exitChanges, "run.network", networked("web", "none", ""), "plan -")
		expect(t, m, exitFailed, "7947 is ganglion's mesh port on h", networked("web", "own", publishedAt("7947")), "plan -")
		expect(t, m, exitUsage, "7946 is ganglion's gossip port on h", networked("web", "own", publishedAt("7946")), "apply -")

		m.Apply(virtual.App("web", 3)) // the app comes from the host's network
		m.AwaitReady(time.Minute, "web", 3)
		web := networked("web", "own", publishedAt("8080"))
		const note = "web answers at port 8080 of every host, over IPv4 only. It passes the default deny of ufw"
		expect(t, m, exitChanges, note, web, "plan -")
		expect(t, m, 0, note, web, "apply -")
		expect(t, m, exitFailed, "app web publishes its port http at 8080", networked("other", "own", publishedAt("8080")), "plan -")
		expect(t, m, 0, "Published on every host: http=0.0.0.0:8080", "", "status web")
		expect(t, m, 0, `publish = "8080"`, "", "show web")
		expect(t, m, 0, "0.0.0.0:8080", "", "services web")

		endpoints := func() (list []api.Endpoint) {
			m.Await(time.Minute, "endpoints", func(ctx context.Context) error { return m.Get(ctx, "/v1/endpoints/web", nil, &list) })
			return list
		}
		before := endpoints()
		for _, e := range before {
			host := m.Host(e.Host)
			if addr, err := netip.ParseAddr(e.Addr); err != nil || addr.String() == host.Addr || e.Ports["http"] != 80 || e.Published["http"] != host.Addr+":8080" {
				t.Errorf("%+v", e)
			}
			expect(t, m, 0, e.Addr, "", "status web")
			expect(t, m, 0, e.Addr+":80", "", "services web")
			expect(t, m, 0, e.Published["http"], "", "endpoints web")
		}

		pids := func() (list []int) {
			st, err := m.Status(t.Context(), "web")
			if err != nil || st.Ready != 3 {
				t.Fatalf("%+v, %v", st, err)
			}
			for _, c := range st.Copies {
				list = append(list, c.Pid)
			}
			return list
		}
		running := pids()
		r, _ := onMesh(t, m, networked("web", "own", publishedAt(`"127.0.0.1:8081"`)), "apply", "-")
		if r.code != 0 || !strings.Contains(r.errs, "for programs of that host") || strings.Contains(r.errs, "ufw") {
			t.Errorf("%+v", r)
		}
		virtual.Sleep(10 * time.Second)
		expect(t, m, 0, "127.0.0.1:8081", "", "services web")
		if now := pids(); !slices.Equal(now, running) {
			t.Errorf("a change of publish restarted copies: %v, before %v", now, running)
		}
	})
}
