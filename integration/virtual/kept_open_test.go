package virtual

import (
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestNewPortIsRestrictedAsSoonAsAllVotersAreUpgraded(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		for _, h := range m.Hosts {
			h.level = state.MinLevel
		}
		m.Form()
		withPort := func(name string, port intent.Port) intent.App {
			app := App(name, 1)
			app.Ports = map[string]intent.Port{"http": port}
			return app
		}
		expect := func(when string, level uint, open ...string) {
			t.Helper()
			var got []string
			for _, app := range []string{"before", "during", "after"} {
				if st, _ := m.Status(t.Context(), app); !st.KeptOpen.IsZero() {
					got = append(got, app)
				}
			}
			if has := meshLevel(m); has != level || !slices.Equal(got, open) {
				t.Errorf("%s: the level is %d, and %v are open", when, has, got)
			}
		}

		m.Apply(withPort("before", intent.Port{}))
		m.AwaitReady(time.Minute, "before", 1)
		running := m.History().Running("before")
		install(thisRelease, m.Hosts[:2]...)
		m.Apply(withPort("during", intent.Port{}))
		expect("with a voter of the last release", state.MinLevel, "before", "during")

		install(thisRelease, m.Hosts[2])
		scaled := withPort("during", intent.Port{})
		scaled.Count = new(2)
		m.Apply(scaled)
		expect("without a new port", state.MinLevel, "before", "during")
		m.Apply(withPort("after", intent.Port{}))
		expect("with a new port", state.WriterLevel, "before", "during")

		m.Apply(withPort("before", intent.Port{Clients: intent.ClientsPrivate}))
		Sleep(time.Minute)
		expect("after the remedy", state.WriterLevel, "during")
		if now := m.History().Running("before"); len(now) != 1 || now[0].From != running[0].From {
			t.Errorf("the copy has restarted: %+v", now)
		}
	})
}
