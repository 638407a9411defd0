package subscribers

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func onEachHost(app string) string {
	return fmt.Sprintf("app %q {\n  per_host = true\n  run {\n    command = [\"/bin/sleep\", \"100000\"]\n  }\n}\n", app)
}

// killCopy kills the copy of an app on a host, waits for its restart, and returns its id.
func killCopy(t *testing.T, h *rig.Host, app string) (id string) {
	t.Helper()
	other := func(than int) (pid int) {
		waittest.For(t, "a copy of "+app+" on "+h.Name, func() error {
			var all []topology.AppStatus
			err := h.Get("/v1/local/status", &all)
			for _, st := range all {
				if st.App == app && len(st.Copies) == 1 && st.Copies[0].Pid != 0 && st.Copies[0].Pid != than {
					id, pid = st.Copies[0].ID, st.Copies[0].Pid
					return nil
				}
			}
			return fmt.Errorf("%+v: %w", all, err)
		})
		return pid
	}
	pid := other(0)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	other(pid)
	return id
}

func awaitText(t *testing.T, output func() string, want string) {
	t.Helper()
	waittest.For(t, "output with "+want, func() error {
		if out := output(); !strings.Contains(out, want) {
			return fmt.Errorf("it is:\n%s", out)
		}
		return nil
	})
}

// A voter is cut off from the other hosts, and copies end on both sides. Afterwards a plain
// subscriber on each side has every event of the cut.
func TestSubscribersGetEventsMissedInAPartition(t *testing.T) {
	t.Parallel()
	for name, restart := range map[string]bool{"agent runs on": false, "agent restarts": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, outside := New(t, 3)
			r.Start()
			h1, h3 := r.Hosts[0], r.Hosts[2]
			AwaitServers(t, r.Hosts, 3)
			h1.Must("apply", h1.File("web.hcl", onEachHost("web")))
			ann := Login(t, outside, h1, h1.Addr)
			near, far := ann.Connect(r.Hosts[:1]), ann.Connect(r.Hosts[2:])
			outsider := far
			if restart { // a voter that starts without a leader admits no operator
				var err error
				if far, err = nats.Connect("nats://127.0.0.1:4222", nats.MaxReconnects(-1), nats.SetCustomDialer(dialer{h3})); err != nil {
					t.Fatal(err)
				}
				defer far.Close()
			}
			sides := []*Heard{Subscribe(t, near, "ganglion.test.>"), Subscribe(t, far, "ganglion.test.>")}
			var before map[string]string
			hearAll := func() error {
				since := Recorded(h1)
				maps.DeleteFunc(since, func(id, _ string) bool { return before[id] != "" })
				for _, heard := range sides {
					if err := heard.Lacks(since); err != nil {
						return err
					}
				}
				return nil
			}
			before = Recorded(h1)
			killCopy(t, h3, "web")
			waittest.For(t, "the events before the cut", hearAll)

			r.Partition(r.Hosts[:2], r.Hosts[2:])
			killCopy(t, h1, "web")
			killCopy(t, h3, "web")
			waittest.For(t, "h3 gives the other servers up", func() error {
				var info api.NATS
				if err := h3.Get("/v1/nats", &info); err != nil || len(info.URLs) != 2 {
					return fmt.Errorf("it knows %v: %w", info.URLs, err)
				}
				return nil
			})
			killCopy(t, h3, "web")
			if restart {
				h3.Kill()
				h3.StartAgent()
				waittest.Until(t, "the subscriber of h3 is back", func() bool { return far.Stats().Reconnects > 0 && far.Flush() == nil })
			}
			r.Heal()
			r.AwaitHosts(3)
			t.Logf("all events were heard %s after the hosts were back", waittest.For(t, "the events of the cut", hearAll))
			waittest.Until(t, "the operator at h3 is connected", outsider.IsConnected)
			if near.Stats().Reconnects > 0 || !restart && far.Stats().Reconnects > 0 {
				t.Error("a subscriber did not stay connected")
			}
		})
	}
}

// The command that ganglion nats prints runs as printed: on a host, and from outside through a NAT
// with a token for the mesh and with one for an app. It ends when the token does.
func TestPrintedNATSCommandSubscribesToEvents(t *testing.T) {
	t.Parallel()
	Tool(t)
	r, outside := New(t, 2)
	h1, h2 := r.Hosts[0], r.Hosts[1]
	h2.Flags = []string{"--voter", "never"}
	r.Start("--nats-stream")
	AwaitServers(t, r.Hosts, 1)
	h1.Must("apply", h1.File("apps.hcl", onEachHost("web")+onEachHost("db")))
	const public = "10.88.0.200"
	nft := func(rules string) {
		if out, err := outside.Run("nft", rules); err != nil {
			t.Fatal(err, out)
		}
	}
	nft("table ip nat { chain out { type nat hook output priority -100; ip daddr " + public + " dnat to " + h1.Addr + "; }; }")
	whole, web := Login(t, outside, h1, public), Login(t, outside, h1, h2.Addr, "--app", "web")
	expiring := Login(t, outside, h1, h1.Addr, "--ttl", "30s").Connect(r.Hosts[:1], nats.NoReconnect())

	var outputs []func() string
	for _, u := range []*User{Local(t, h2), whole, web} {
		printed := u.Must("ganglion nats")
		lines := strings.Split(strings.TrimSpace(printed), "\n")
		line := strings.TrimSpace(lines[len(lines)-1])
		if only := strings.TrimSpace(u.Must("ganglion nats --command")); only != line {
			t.Errorf("--command prints %s, want the end of\n%s", only, printed)
		}
		t.Log(printed)
		if u == whole { // the voter's own address is private
			line = strings.Replace(line, ",tls://"+h1.Addr+":4222", "", 1)
		}
		outputs = append(outputs, u.Start(line))
		awaitText(t, outputs[len(outputs)-1], "Subscribing on")
	}
	waittest.For(t, "each command hears web", func() error {
		h1.Must("exec", "web/0", "--", "true", "s3cret") // emits an event
		if i := slices.IndexFunc(outputs, func(out func() string) bool { return !strings.Contains(out(), `"ganglion.test.app.web.`) }); i >= 0 {
			return fmt.Errorf("command %d has printed:\n%s", i, outputs[i]())
		}
		return nil
	})
	killCopy(t, h1, "db")
	killCopy(t, h1, "web")
	awaitText(t, outputs[0], `app.db.`)
	awaitText(t, outputs[1], `app.db.`)
	awaitText(t, outputs[2], `SIGKILL`)
	if out := outputs[2](); strings.Contains(out, "app.db") || strings.Contains(out, "Violation") {
		t.Errorf("the operator of web has got:\n%s", out)
	}

	for i, output := range outputs { // the first has no credentials, and is relayed by h2
		if out := output(); strings.Contains(out, "s3cret") != (i > 0) || !strings.Contains(out, "app.exec") {
			t.Errorf("command %d has printed:\n%s", i, out)
		}
	}

	cert, key, ca := whole.Files()
	tool := fmt.Sprintf("nats -s tls://%s:4222 --tlscert %q --tlskey %q --tlsca %q ", public, cert, key, ca)
	waittest.For(t, "a durable consumer with the same files", func() error {
		out, err := whole.Run(tool + "consumer add ganglion-test audit --pull --defaults && " + tool + "consumer next ganglion-test audit")
		if err != nil || !strings.Contains(out, "specversion") {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	local := Local(t, h2)
	local.Must("nats consumer add ganglion-test execs --pull --filter 'ganglion.test.app.*.*.exec' --defaults")
	if out := local.Must("nats consumer next ganglion-test execs"); strings.Contains(out, "s3cret") || !strings.Contains(out, "needs a login") {
		t.Errorf("a consumer without credentials has got:\n%s", out)
	}
	if out, err := local.Run("nats consumer rm --force ganglion-test audit"); err == nil || !strings.Contains(out, "belongs to a login") {
		t.Errorf("a program deletes the consumer of a login: %v: %s", err, out)
	}
	cert, key, ca = web.Files()
	if out, err := web.Run(fmt.Sprintf("nats -s tls://%s:4222 --tlscert %q --tlskey %q --tlsca %q --timeout 1s consumer next ganglion-test audit",
		h1.Addr, cert, key, ca)); err == nil || !strings.Contains(out, "Permissions Violation") {
		t.Errorf("the operator of web reads the stream: %v: %s", err, out)
	}

	staying := whole.Connect(r.Hosts[:1], nats.NoReconnect())
	h2.Must("token", "revoke", web.TokenID)
	awaitText(t, outputs[2], "Disconnected")
	waittest.Until(t, "an expired token ends its connection", expiring.IsClosed)
	if err := staying.Flush(); err != nil {
		t.Errorf("another operator has lost the connection: %v", err)
	}
	if _, err := nats.Connect("tls://"+h1.Addr+":4222", nats.ClientCert(cert, key), nats.RootCAs(ca),
		nats.SetCustomDialer(dialer{outside})); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("a revoked operator connects: %v", err)
	}

	nft("table ip wall { chain out { type filter hook output priority 0; tcp dport 4222 tcp flags syn drop; }; }")
	if out := whole.Must("ganglion nats"); !strings.Contains(out, "firewalls") {
		t.Errorf("behind a firewall, nats prints:\n%s", out)
	}
}
