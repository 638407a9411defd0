package leader

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

func TestEarlyVoterChecksAreLimited(t *testing.T) {
	const never = time.Duration(-1)
	for name, tc := range map[string]struct {
		hosts                   int
		stepAt, membersChangeAt time.Duration
		want                    int // checks in ten seconds
	}{
		"nothing happens":           {3, never, never, 10},
		"a step has no sequel":      {3, 0, never, 81 + 7},
		"the members change":        {3, never, 100 * time.Millisecond, 11},
		"a step in a mesh of 1,000": {1000, 0, never, 10},
	} {
		s := voterCheckSchedule{pace: mesh.AdaptiveTiming{Hosts: func() int { return tc.hosts }, Slowdown: func() int { return 1 }}}
		begun, members, checks := time.Now(), make(chan struct{}), 0
		for at := time.Duration(0); at < 10*time.Second; at += time.Millisecond {
			if at == tc.membersChangeAt {
				close(members)
				members = make(chan struct{})
			}
			if s.beginCheck(begun.Add(at), members) {
				checks++
			}
			if at == tc.stepAt {
				s.expectNextStep(begun.Add(at))
			}
		}
		if checks != tc.want || s.earlyCheckDue() != nil {
			t.Errorf("%s: %d checks, want %d; an early one is due: %t", name, checks, tc.want, s.earlyCheckDue() != nil)
		}
	}
}
