package virtual

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestNewMeshHasThreeVotersWithoutWaitingForTimers(t *testing.T) {
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		begun := time.Now()
		m.Found()
		founded := time.Since(begun)
		for _, h := range m.Hosts[1:] {
			m.Join(h)
		}
		m.AwaitVoters(time.Minute, 3)
		t.Logf("founded after %s, three voters after %s", founded, time.Since(begun))
		if took := time.Since(begun); took > 1500*time.Millisecond {
			t.Errorf("init took %s, and three hosts vote after %s", founded, took)
		}
	})
}

func TestVoterThatLeavesIsReplacedWithoutWaitingForTimers(t *testing.T) {
	Run(t, Config{Hosts: 4}, func(t *testing.T, m *Mesh) {
		m.Form()
		voters, leader := m.AwaitVoters(time.Minute, 3), m.Leader()
		leaving := m.Host(voters[slices.IndexFunc(voters, func(name string) bool { return name != leader.Name })])
		Sleep(10 * time.Second)

		begun := time.Now()
		leaving.MayLeave()
		left := make(chan error, 1)
		go func() { left <- leaving.Post(t.Context(), "/v1/leave", nil, nil, nil) }()
		m.Await(time.Minute, "another voter", func(ctx context.Context) error {
			about, err := m.About(ctx, leader)
			if err == nil && (len(about.Voters) != 3 || slices.Contains(about.Voters, leaving.Name)) {
				err = fmt.Errorf("the voters are %v", about.Voters)
			}
			return err
		})
		t.Logf("replaced after %s", time.Since(begun))
		if took := time.Since(begun); took > 1500*time.Millisecond {
			t.Errorf("the voter was replaced after %s", took)
		}
		m.must("leave", <-left)
	})
}
