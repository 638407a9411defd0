package subscribers

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestBuildReleases(t *testing.T) { rig.Released(t, rig.Level6Release) }

// Each host gets the stream with its upgrade. Meanwhile an operator hears the hosts of both releases,
// and features of level 7 are refused with the remedy. They work right after the last voter's upgrade.
func TestStreamIsTurnedOnDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	r, outside := New(t, 3)
	h1, now := r.Hosts[0], r.Hosts[0].Binary
	for _, h := range r.Hosts {
		h.Binary = rig.Released(t, rig.Level6Release)
	}
	r.Start()
	awaitVoters(t, h1, 3)
	h1.Must("apply", h1.File("web.hcl", onEachHost("web")))
	upgrade := func(h *rig.Host) {
		h.StopAgent()
		h.Binary = now
		h.StartAgent("--nats-stream")
		r.AwaitHosts(3)
	}
	worker := []string{"token", "create", "--role", "worker"}
	notify := []string{"apply", h1.File("notify.hcl", `notify "ops" { url = "http://127.0.0.1:9/" }`)}
	confined := []string{"token", "create", "--role", "operator", "--can", "write", "--app", "web", "--confined"}
	refused := func() {
		for _, args := range [][]string{worker, notify, confined} {
			if out, errs, code := h1.CLI(args...); code == 0 || !strings.Contains(errs, "upgrade the agents of all voters") {
				t.Fatalf("%v: exit %d, want a refusal with the remedy: %s%s", args, code, out, errs)
			}
		}
	}
	upgrade(h1)
	refused()
	ann := Login(t, outside, h1, h1.Addr)
	plain, before := Subscribe(t, ann.Connect(r.Hosts[:1]), "ganglion.test.app.>"), Recorded(h1)
	killCopy(t, r.Hosts[2], "web")
	awaitExits(t, h1, plain, before)
	upgrade(r.Hosts[1])
	refused()
	upgrade(r.Hosts[2])
	for _, args := range [][]string{worker, notify, confined} {
		h1.Must(args...)
	}
	var durable Heard
	consumeAs(t, ann, r.Hosts, "audit", durable.Add)
	waittest.For(t, "all events", func() error { return durable.Lacks(Recorded(h1)) })
}
