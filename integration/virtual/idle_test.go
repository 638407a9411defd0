package virtual

import (
	"fmt"
	"testing"
	"time"
)

// A revision is an index of the log, so two of them show how many entries lie between.
func TestIdleMeshAddsNothingToItsLog(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.AwaitVoters(time.Minute, 3)
		for i := range 10 {
			m.Apply(singleton(fmt.Sprint("db", i)))
			m.AwaitReady(time.Minute, fmt.Sprint("db", i), 1)
		}
		Sleep(30 * time.Second)
		revision := func(app string) uint64 {
			m.Apply(singleton(app))
			m.AwaitReady(time.Minute, app, 1)
			Sleep(30 * time.Second)
			about, err := m.About(t.Context())
			m.must("read the mesh", err)
			return about.Revision
		}
		first := revision("a")
		second := revision("b")
		for range 120 {
			m.must("poll", m.Ready(t.Context(), "db0", 1))
			Sleep(time.Second)
		}
		if idle := int(revision("c")-second) - int(second-first); idle > 5 {
			t.Errorf("two minutes of renewals and reads took %d entries", idle)
		}
		if spans := m.History().Spans; len(spans) != 13 {
			t.Errorf("a singleton was restarted: %v", spans)
		}
	})
}
