// Package statetest builds states for the tests of topology and planner.
package statetest

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// UpToDate is an assignments index above any real one. A report with this index is based on the host's latest
// assignments.
const UpToDate = 1 << 40

// NewApp returns an app with count copies. It calls each change function, and then fills in the defaults.
func NewApp(name string, count int, change ...func(*intent.App)) intent.App {
	a := intent.App{Name: name, Count: &count, Run: intent.Run{Command: []string{"/bin/" + name}}}
	for _, f := range change {
		f(&a)
	}
	return a.WithDefaults()
}

// SnapshotOf returns the stored form of a state.
func SnapshotOf(t interface{ Fatalf(string, ...any) }, s *state.State) []byte {
	var b bytes.Buffer
	if err := s.Write(&b); err != nil {
		t.Fatalf("write snapshot: %v", err)
	}
	return b.Bytes()
}

// PortConflict describes a port that c assigns although another copy may still use it on
// that host. It returns "" if there is none.
func PortConflict(s *state.State, obs state.Observations, c state.Command) string {
	if c.Place == nil {
		return ""
	}
	for _, p := range c.Place.Put {
		was, _ := s.Placement(p.Key())
		for _, m := range s.Orphans() {
			o := obs.Hosts[p.Host]
			seen, known := o.Copies[m.Key()]
			gone := o.Reported && o.SliceIndex >= m.Index && (!known || seen.IsStopped())
			if m.Host != p.Host || m.Key() == p.Key() || gone {
				continue
			}
			app, _ := s.App(p.App)
			for name, port := range app.HostPorts(p) { // order does not matter
				if slices.Contains(m.Ports, port) && (was.Host != p.Host || was.Ports[name] != port) {
					return fmt.Sprintf("%+v gets port %d, which %+v may still have", p, port, m)
				}
			}
		}
	}
	return ""
}

// PutReflexes returns the command that declares reflexes.
func PutReflexes(set string, list ...intent.Reflex) state.Command {
	return state.Command{PutIntents: &state.PutIntents{Intents: intent.Intents{Reflexes: list}, Set: set}}
}

// Declaring returns an option for NewApp that sets the app's ports.
func Declaring(ports map[string]intent.Port) func(*intent.App) {
	return func(a *intent.App) { a.Ports = ports }
}

// OwnNetwork is an option for NewApp that makes the app run an image with its own network.
func OwnNetwork(a *intent.App) {
	digest := "sha256:" + strings.Repeat("ab", 32)
	a.Run.Image, a.Run.Digest, a.Run.Layers = a.Name, digest, map[string][]string{"amd64": {digest}}
	a.Run.Network = intent.NetworkOwn
}

// Referring returns an option for NewApp that puts a reference to another app into the environment.
func Referring(ref string) func(*intent.App) {
	return func(a *intent.App) { a.Run.Env = map[string]string{"TO": ref} }
}
