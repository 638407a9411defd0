package planner

import (
	"math/rand/v2"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// migratesFor is how many seconds a migration takes. The deadlines are shorter.
const migratesFor = 25

// shapeUpdate gives a version an order, and often a migration.
func shapeUpdate(a *intent.App, rnd *rand.Rand) {
	a.Update.Order = []string{"", intent.OrderStartFirst, intent.OrderStartFirst, intent.OrderStopFirst}[rnd.IntN(4)]
	if a.Update.Order == intent.OrderStopFirst {
		a.Update.Strategy = intent.StrategyRolling
	}
	if goes := a.Run.Env["GOES"]; goes == "well" || goes == "slow" {
		a.Run.Env["MIGRATES"] = "yes"
	}
}

// checkOrderAndPatience: no migration fails by the deadline, and only apps that allow it get a copy beside theirs.
func (s *sim) checkOrderAndPatience(c Command) {
	if r := c.SetRollout; r != nil && strings.Contains(r.Rollout.Reason, "within 15s") && !strings.Contains(r.Rollout.Reason, "no room") {
		a := s.App(r.App)
		for _, p := range s.State.PlacementsOf(r.App) {
			x := s.hosts[p.Host].procs[p.Key()]
			if x != nil && x.migrates && !x.gone && a.NewVersionNotYetStable() && a.Rollout.Reason == "" && strings.HasPrefix(r.Rollout.Reason, p.Key().String()+" ") {
				s.mistake("%s fails in its migration: %s", p.Key(), r.Rollout.Reason)
			}
		}
	}
	if c.Place == nil {
		return
	}
	for _, p := range c.Place.Put {
		spec := s.App(p.App).Spec
		if p.Surge && (spec.Update.Order == intent.OrderStopFirst || spec.KeepsData() && spec.Update.Order != intent.OrderStartFirst) {
			s.mistake("%s starts beside the copies of an app with the order %q", p.Key(), spec.Update.Order)
		}
	}
}

// TestMigratingUpdatesUnderRandomFaults is TestColocatedAppsKeepOneHostAndTheirDataUnderRandomFaults with versions that migrate, start first or stop first.
func TestMigratingUpdatesUnderRandomFaults(t *testing.T) {
	surged, migrated := 0, 0
	for _, seed := range seeds(t, histories/2) {
		w := groupHistory(t, seed, true)
		surged, migrated = surged+w.surged, migrated+w.migrated
	}
	t.Logf("surge copies used a shared volume for %d s, and migrations were late for %d s", surged, migrated)
	if surged < 20 || migrated < 20 {
		tiertest.TooFew(t, "%d s of surge copies and %d s of late migrations: too few to say anything", surged, migrated)
	}
}

// TestRolloutsWithASharedVolumeKeepTheirInvariantsUnderFaults is TestRolloutsKeepTheirInvariantsUnderRandomFaults for an app with a shared volume. Each slow version migrates
// beyond the deadline, and has to succeed. Without faults, an app that starts first never lacks a copy.
func TestRolloutsWithASharedVolumeKeepTheirInvariantsUnderFaults(t *testing.T) {
	ends := map[string]int{}
	for _, seed := range seeds(t, 40) {
		tr := newTrial(t, seed, ends)
		tr.Apply(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
		a := &tr.spec
		a.Count, a.PerHost, a.Ports = new(1+seed%2), false, map[string]intent.Port{"http": {}}
		a.Volumes = map[string]intent.Volume{"up": {Path: "/up", Shared: true}}
		if tr.roomy = seed%4 < 3; tr.roomy {
			a.Update.Order = intent.OrderStartFirst
		}
		for range rolloutsPerSeed {
			if tr.bringOut(); len(tr.mistakes) > 0 {
				t.Fatalf("seed %d:\n%s\n\n%s", seed, strings.Join(tr.log, "\n"), strings.Join(tr.mistakes, "\n"))
			}
		}
	}
	for _, must := range []string{"well done", "slow done", "bad rolledback"} {
		if ends[must] == 0 {
			tiertest.TooFew(t, "no rollout ended as %q: %v", must, ends)
		}
	}
}
