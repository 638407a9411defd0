package planner

import (
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestAppIsPlacedOnlyWhereItsSandboxIsEnforced(t *testing.T) {
	able := hardening.Support{Systemd: 257, Seccomp: true, IPFilter: true}
	for why, c := range map[string]struct {
		sandbox      intent.Sandbox
		host         hardening.Support
		levelsBehind uint
	}{
		"that needs the driver systemd":                   {sandbox: intent.Sandbox{PrivateTmp: true}},
		"which knows no sandbox of an app":                {intent.Sandbox{PrivateTmp: true}, able, 1},
		"protect_clock (that needs systemd 245, not 243)": {intent.Sandbox{ProtectClock: true}, hardening.Support{Systemd: 243, Seccomp: true}, 0},
		"systemd 254, not 252":                            {intent.Sandbox{SystemCallFilter: []string{"~@sandbox"}}, hardening.Support{Systemd: 252, Seccomp: true}, 0},
		"lacks seccomp":                                   {intent.Sandbox{RestrictRealtime: true}, hardening.Support{Systemd: 257}, 0},
		"cannot attach BPF programs":                      {intent.Sandbox{IPAddressDeny: []string{"any"}}, hardening.Support{Systemd: 257}, 0},
	} {
		w := newHomeWorld(t)
		for _, host := range []string{"box1", "box2", "box3"} {
			w.observe(host, func(o *HostObs) { o.Sandbox, o.LevelsBehind = &c.host, c.levelsBehind })
		}
		w.Put(NewApp("web", 2, func(a *intent.App) { a.Sandbox = &c.sandbox }))
		w.settle()
		w.wantHosts("web", "")
		w.wantWhy("web", why)

		w.observe("box2", func(o *HostObs) { o.Sandbox, o.LevelsBehind = &able, 0 })
		w.settle()
		w.wantHosts("web", "box2 box2")
	}
}
