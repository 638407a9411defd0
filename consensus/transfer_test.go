package consensus

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// A leader whose host is drained while another voter hangs goes on to take writes, and
// hands over to the voter that answers.
func TestDrainedLeaderHandsOverToAResponsiveVoterWhileAnotherHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ports := wired(t, func(*wirePort) {})
		leader := r.mesh(3)
		mustPut(t, leader.node, "k", "v")
		var others []*rigHost
		for _, h := range []string{"h1", "h2", "h3"} {
			if r.hosts[h] != leader {
				others = append(others, r.hosts[h])
			}
		}
		for i, hung := range others {
			resume := ports[addrOf(hung.name)].hang()
			defer resume()
			err := within(t, 5*time.Second, func(ctx context.Context) error { return leader.node.transferLeadershipTo(ctx, hung.node.id) })
			if err == nil {
				t.Errorf("leadership went to %s, which hangs", hung.name)
			}
			if err := within(t, 100*time.Millisecond, func(ctx context.Context) error { return put(ctx, leader.node, "k", "w") }); err != nil {
				t.Errorf("a write after the transfer to %s failed: %v", hung.name, err)
			}
			resume()
			time.Sleep(15 * time.Second) // the calls that hung have ended
			if got := r.leader(); got != leader {
				t.Fatalf("round %d: %s leads", i, got.name)
			}
		}
		hung := others[0]
		resume := ports[addrOf(hung.name)].hang()
		defer resume()
		if err := within(t, 5*time.Second, leader.node.Transfer); err != nil {
			t.Fatal(err)
		}
		eventually(t, 5*time.Second, "the voter that answers leads", others[1].node.leads)
		resume()
	})
}

func (n *Node) leads() bool { return n.Status().Leader }

// A successor that hangs after acknowledging all entries blocks writes for no longer than an
// election.
func TestLeadershipTransferToAHungServerBlocksWritesOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ports := wired(t, func(*wirePort) {})
		leader := r.mesh(3)
		for _, h := range r.hosts {
			if h == leader {
				continue
			}
			heir, err := leader.node.awaitSuccessor(t.Context(), raft.ServerID(h.node.id))
			if err != nil {
				t.Fatal(err)
			}
			resume := ports[addrOf(h.name)].hang()
			defer resume()
			began := time.Now()
			f := leader.node.raft.Load().LeadershipTransferToServer(heir.ID, heir.Address)
			if f.Error() == nil {
				t.Errorf("leadership went to %s, which hangs", h.name)
			}
			eventually(t, 20*time.Second, "writes go on", func() bool {
				return within(t, time.Second, func(ctx context.Context) error { return put(ctx, leader.node, "k", "v") }) == nil
			})
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("writes were refused for %v", took)
			}
			resume()
			return
		}
	})
}

func TestCommitWatchdogTimesOutOnlyStuckLeader(t *testing.T) {
	refusal := &NotLeaderError{}
	for name, c := range map[string]struct {
		answer func(tick int) (error, bool) // whether the proof in progress ends at this tick, and how
		slow   func(tick int) bool
		over   int // tick at which the leader must go; 0: never within 100
	}{
		"every proof commits":        {answer: func(int) (error, bool) { return nil, true }},
		"none ends":                  {over: 12},
		"every write is refused":     {answer: func(int) (error, bool) { return refusal, true }, over: 12},
		"refused during a transfer":  {answer: func(tick int) (error, bool) { return map[bool]error{true: refusal}[tick%10 < 4], true }},
		"a large entry is under way": {slow: func(tick int) bool { return tick < 60 }, over: 69},
	} {
		v, over := commitWatchdog{interval: 300, limit: 10}, 0
		for tick := 1; tick <= 100 && over == 0; tick++ {
			if _, gone := v.tick(7, tick%2 == 0, c.slow != nil && c.slow(tick)); gone {
				over = tick
			}
			if v.probeInFlight && c.answer != nil {
				if err, ended := c.answer(tick); ended {
					v.recordOutcome(err)
				}
			}
		}
		if over != c.over {
			t.Errorf("%s: the leader must go at tick %d, want %d", name, over, c.over)
		}
		if refused := errors.Is(v.refused, refusal); name == "every write is refused" && !refused {
			t.Errorf("%s: it does not say so: %v", name, v.refused)
		}
	}
}

// Sending one entry takes longer than the timeouts for a response and for a hung disk.
func TestLargeRaftEntryCommitsOnASlowLinkWithoutAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := wired(t, func(p *wirePort) { p.rate = 100 << 10 })
		leader := r.mesh(3)
		began := time.Now()
		err := within(t, 2*time.Minute, func(ctx context.Context) error {
			// The state machine rejects so large a role, once it is committed.
			_, err := leader.node.Apply(ctx, state.Command{PutToken: &state.PutToken{ID: "big", Role: string(make([]byte, 3900<<10))}})
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < 30*time.Second {
			t.Errorf("the link was not slow: %v", took)
		}
		time.Sleep(time.Minute)
		if got := r.leader(); got != leader || leader.node.Term() != 2 {
			t.Errorf("%s leads in term %d", got.name, got.node.Term())
		}
	})
}
