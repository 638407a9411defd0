package virtual

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// shutGate crashes the two hosts of five that do not vote, and returns them.
func shutGate(m *Mesh) []*Host {
	m.Form()
	m.Apply(App("web", 5))
	m.AwaitReady(20*time.Second, "web", 5)
	voters := m.AwaitVoters(time.Minute, 3)
	dead := slices.DeleteFunc(slices.Clone(m.Hosts), func(h *Host) bool { return slices.Contains(voters, h.Name) })
	for _, h := range dead {
		h.Crash()
	}
	Sleep(30 * time.Second)
	if about, err := m.About(m.t.Context()); err != nil || !about.GateShut {
		m.t.Fatalf("two of five hosts are dead: %+v, %v", about, err)
	}
	return dead
}

// While too many hosts look dead, no copy moves.
func TestNoCopyMovesWhileTooManyHostsLookDead(t *testing.T) {
	Run(t, Config{Hosts: 5}, func(t *testing.T, m *Mesh) {
		shutGate(m)
		Sleep(2 * time.Minute)
		if started := m.History().Spans; len(started) != 5 {
			t.Errorf("copies have moved while 2 of 5 hosts looked dead: %v", started)
		}
	})
}

// A leader that is cut off alone does not shut the gate. Its copies run on and are replaced, and
// they end when it returns.
func TestCopiesOfACutOffLeaderAreReplaced(t *testing.T) {
	Run(t, Config{Hosts: 5}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("web", 10))
		m.AwaitReady(20*time.Second, "web", 10)
		old := m.Leader()
		before := m.History().On(old.Name)
		m.Isolate(old)
		m.Await(time.Minute, "the copies are replaced", func(ctx context.Context) error {
			st, err := m.Status(ctx, "web", others(m, old)...)
			if running := m.History().Running("web"); err == nil && (st.Ready != 10 || len(running) != 10+len(before)) {
				err = fmt.Errorf("%d are ready, and these run: %v", st.Ready, running)
			}
			return err
		})
		if after := m.History().On(old.Name); len(before) == 0 || !slices.Equal(before, after) {
			t.Errorf("the cut-off host ran %v, and runs %v: only a lease may stop a copy", before, after)
		}
		if st, err := m.Status(t.Context(), "web", old); err == nil {
			t.Errorf("the cut-off host still answers for the mesh: %+v", st)
		}
		var local []topology.AppStatus
		if err := old.Get(t.Context(), "/v1/local/status", nil, &local); err != nil || len(local) != 1 {
			t.Errorf("the local status is %+v, %v", local, err)
		}
		m.Heal()
		m.AwaitReady(2*time.Minute, "web", 10)
		if left := m.History().On(old.Name); slices.ContainsFunc(before, func(s Span) bool { return slices.Contains(left, s) }) {
			t.Errorf("replaced copies run on: %v", left)
		}
	})
}

// Without the removed host, one of four is dead, which would not have shut the gate.
func TestMovesResumeWhenDeadHostsAreRemoved(t *testing.T) {
	Run(t, Config{Hosts: 5}, func(t *testing.T, m *Mesh) {
		m.forceRemove(shutGate(m)[0])
		m.AwaitReady(5*time.Second, "web", 5)
	})
}

func TestMassFailureStatusShowsTheRemainingWait(t *testing.T) {
	Run(t, Config{Hosts: 5}, func(t *testing.T, m *Mesh) {
		shutGate(m)[0].Start()
		left := regexp.MustCompile(`opens in 1m\d+s`)
		m.Await(30*time.Second, "the reason has the time", func(ctx context.Context) error {
			about, err := m.About(ctx)
			if err == nil && !left.MatchString(about.Held) {
				err = errors.New(about.Held)
			}
			return err
		})
		Sleep(time.Minute)
		if about, err := m.About(t.Context()); err != nil || !about.GateShut || !regexp.MustCompile(`opens in (1m0|5\d)s`).MatchString(about.Held) {
			t.Errorf("a minute later: %q, %v", about.Held, err)
		}
	})
}
