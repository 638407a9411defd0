package integration

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

func refusedWith(t *testing.T, h *rig.Host, want string, args ...string) string {
	t.Helper()
	_, stderr, code := h.CLI(args...)
	if code == 0 || !strings.Contains(stderr, want) {
		t.Fatalf("%v: exit %d, %s; want %q", args, code, stderr, want)
	}
	return stderr
}

// One file opens a path, turns metrics and the stream on, and runs an app on that path.
func TestHostBlocksConfigureRealHosts(t *testing.T) {
	t.Parallel()
	w := newWitness(t)
	if err := os.Mkdir(w.dir+"/music", 0o755); err != nil {
		t.Fatal(err)
	}
	r := rig.New(t, 3)
	r.Start("--allow-upgrade=false")
	h, last := r.Hosts[0], r.Hosts[2]
	app := strings.ReplaceAll(`
app "player" {
  count = 3
  run {
    command = ["sh", "-c", "echo >>@/in/$GANGLION_HOST; exec sleep 100000"]
    user    = "root"
  }
  mount "@/in" { host = "@/music" }
  update { healthy_for = "1s" }
}
`, "@", w.dir)
	refusal := refusedWith(t, h, "no host allows", "apply", h.File("app.hcl", app))
	file := h.File("all.hcl", app+strings.Join(regexp.MustCompile(`host "h." \{.*?\}`).FindAllString(refusal, -1), "\n")+`
host "*" {
  http          = ":7980"
  nats_stream   = true
  allow_upgrade = true
}`)
	if out, stderr, _ := h.CLI("plan", file); !regexp.MustCompile(`player/2 +h`).MatchString(out) ||
		!strings.Contains(out+stderr, "agent.hcl sets allow_upgrade on h1, h2 and h3") {
		t.Errorf("plan: %s%s", out, stderr)
	}
	h.Must("apply", file)
	serves := func(x *rig.Host) error { return answersHTTP(x, "http://"+x.Addr+":7980/metrics") }
	for _, x := range r.Hosts {
		if err := serves(x); err != nil {
			t.Error(err)
		}
		rig.Await(t, func() error { _, err := os.Stat(x.DataDir() + "/stream"); return err })
	}
	if out := h.Must("apply", h.File("shown.hcl", h.Must("show"))); !strings.Contains(out, "nothing to change") {
		t.Errorf("apply of show: %s", out)
	}
	refusedWith(t, h, `apply host "*" { allow_reboot = true }`, "reboot", "--all", "--yes")
	if out, stderr, _ := h.CLI("plan", h.File("less.hcl", `host "h2" {}`)); !strings.Contains(out+stderr, "no longer in host_paths of h2") {
		t.Errorf("plan without the path: %s%s", out, stderr)
	}

	h.Must("snapshot", "save", h.Dir+"/mesh.snap")
	h.Must("delete", "--yes", "host/*")
	if serves(last) == nil {
		t.Error("metrics are served without the block")
	}
	for _, x := range r.Hosts {
		if starts, err := os.ReadFile(w.dir + "/music/" + x.Name); len(starts) != 1 {
			t.Errorf("%d starts on %s, %v", len(starts), x.Name, err)
		}
	}
	h.Must("snapshot", "restore", "--yes", h.Dir+"/mesh.snap")
	rig.Await(t, func() error { return serves(last) })

	for _, x := range r.Hosts {
		x.Crash()
	}
	last.Reboot()
	last.StartAgent()
	rig.Await(t, func() error { // with no leader
		if starts, _ := os.ReadFile(w.dir + "/music/" + last.Name); len(starts) != 2 {
			return fmt.Errorf("%d starts", len(starts))
		}
		return serves(last)
	})

	last.StopAgent()
	last.File("data/slice.json", "damaged")
	if err := os.MkdirAll(last.DataDir()+"/stream", 0o700); err != nil {
		t.Fatal(err)
	}
	last.StartAgent()
	last.Must("status", "--local")
	if _, err := os.Stat(last.DataDir() + "/stream"); err != nil {
		t.Errorf("a host that does not know its blocks has deleted the stream: %v", err)
	}
}

// Host blocks reach the hosts of both releases, whichever of them leads, and outlast an upgrade and
// the way back.
func TestHostSettingsReachAllHostsOfAMixedReleaseMesh(t *testing.T) {
	t.Parallel()
	last, this := rig.Released(t, rig.LastRelease), rig.Binary(t)
	r := rig.New(t, 2) // the first alone votes
	leader, follower := r.Hosts[0], r.Hosts[1]
	leader.Binary, follower.Binary = last, this
	r.Start("--allow-host-blocks")

	allServeMetrics := func(port int) {
		t.Helper()
		for _, h := range r.Hosts {
			rig.Await(t, func() error { return answersHTTP(h, fmt.Sprintf("http://%s:%d/metrics", h.Addr, port)) })
		}
	}
	declare := func(via *rig.Host, port int) {
		t.Helper()
		via.Must("apply", via.File("hosts.hcl", fmt.Sprintf(`host "*" { http = ":%d" }`, port)))
		allServeMetrics(port)
	}
	declare(follower, 7980)

	for h, binary := range map[*rig.Host]string{leader: this, follower: last} {
		h.StopAgent()
		h.Binary = binary
		h.StartAgent("--allow-host-blocks")
		r.AwaitHosts(2)
	}
	allServeMetrics(7980)
	declare(leader, 7981)
}

// A host consents to host blocks when it joins with this release, unless its configuration refuses. An upgrade changes nothing.
func TestOnlyNewHostsTakeHostBlocksByDefault(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 4)
	founder, joiner, refuser, upgraded := r.Hosts[0], r.Hosts[1], r.Hosts[2], r.Hosts[3]
	refuser.Flags = append(refuser.Flags, "--allow-host-blocks=false")
	upgraded.Binary = rig.Released(t, rig.LastRelease)
	r.Start()
	upgraded.Binary = rig.Binary(t)
	for _, h := range []*rig.Host{upgraded, joiner} {
		h.StopAgent()
		h.StartAgent()
		r.AwaitHosts(4)
	}

	awaitWarning := func(want string) {
		t.Helper()
		rig.Await(t, func() error {
			if out, stderr, _ := founder.CLI("plan", founder.File("hosts.hcl", `host "*" { allow_reboot = true }`)); !strings.Contains(out+stderr, want) {
				return fmt.Errorf("plan lacks %q: %s%s", want, out, stderr)
			}
			return nil
		})
	}
	awaitWarning("no effect on h3 and h4")

	upgraded.Must("leave", "--yes")
	upgraded.Must("join", founder.Addr, "--token", r.Token())
	r.AwaitHosts(4)
	awaitWarning("no effect on h3;")
}

func TestHostSettingsRefuseOperatorTokensAndCannotTakeTheAgentsPort(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]
	h.Must("snapshot", "save", h.Dir+"/empty.snap")
	h.Must("apply", "--set", "a", h.File("same.hcl", `host "*" { http = ":7947" }`))
	if out := h.Must("hosts", "-o", "wide"); !strings.Contains(out, "needs port 7947 itself") {
		t.Errorf("hosts: %s", out)
	}
	rig.Await(t, func() error {
		if out := h.Must("events", "--since", "1h"); !strings.Contains(out, "intent.all.applied") || !strings.Contains(out, "host.h1.configured") {
			return fmt.Errorf("events: %s", out)
		}
		return nil
	})
	refusedWith(t, h, "project a declares", "apply", "--set", "b", h.File("other.hcl", `host "*" { allow_run = true }`))

	h.File("app.hcl", sleepers("a", 1))
	token := strings.TrimSpace(h.Must("token", "create", "--role", "operator", "--can", "write"))
	operator := func(args string) (string, error) {
		const enter = `cd "$0"; HOME=$0 XDG_CONFIG_HOME= GANGLION_ADDR=https://$1:7947 ganglion `
		out, err := commandOn(t.Context(), h, "sh", "-ec", enter+args, h.Dir, h.Addr, token).CombinedOutput()
		return string(out), err
	}
	for _, args := range []string{`login "$1" --token "$2"`, "apply --set a same.hcl", "show 'host/*'"} {
		if out, err := operator(args); err != nil {
			t.Errorf("%s: %s", args, out)
		}
	}
	for _, args := range []string{"apply other.hcl", "apply --set a --prune app.hcl", "delete --yes 'host/*'", "snapshot restore --yes empty.snap"} {
		if out, err := operator(args); err == nil || !strings.Contains(out, "no token allows") {
			t.Errorf("%s: %v, %s", args, err, out)
		}
	}
	h.Must("apply", "--set", "b", h.Dir+"/same.hcl")
	h.Must("apply", "--set", "a", "--prune", "--detach", h.Dir+"/app.hcl")
	h.Must("show", "host/*") // b needs it
}
