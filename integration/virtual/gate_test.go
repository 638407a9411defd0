package virtual

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"testing"
	"time"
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

// Without the removed host, one of four is dead, which would not have shut the gate.
func TestGateOpensWhenDeadHostsAreRemoved(t *testing.T) {
	Run(t, Config{Hosts: 5}, func(t *testing.T, m *Mesh) {
		m.forceRemove(shutGate(m)[0])
		m.AwaitReady(5*time.Second, "web", 5)
	})
}

func TestGateSaysHowLongItWaits(t *testing.T) {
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
