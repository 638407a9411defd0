package leader

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// An invalid command is skipped. A command that is always refused neither makes the leader spin
// nor delays other commands.
func TestRejectedCommandDoesNotBlockOthers(t *testing.T) {
	st, index := state.New(), uint64(0)
	apply := func(c state.Command) (res state.Result, _ error) {
		if _, err := state.EncodeCommand(c); err != nil {
			return res, consensus.ErrNoEncoding
		}
		index++
		st, res = st.Apply(index, c)
		return res, nil
	}
	enrol := func(name string) state.Command {
		return state.Command{EnrolHost: &state.EnrolHost{Name: name, ID: "id-" + name}}
	}
	drain := func(host string) state.Command {
		return state.Command{SetDrain: &state.SetDrain{Host: host, Drain: topology.DrainDraining}}
	}
	var log strings.Builder
	p := proposer{log: slog.New(slog.NewTextHandler(&log, nil))}
	if again, through := p.propose([]state.Command{enrol("h1"), enrol("NOT A NAME"), enrol("\xff"), enrol("h2")}, 0, apply); !through || again != leaderTick {
		t.Errorf("with an invalid command: again %s, through %t", again, through)
	}
	if len(st.Hosts()) != 2 || strings.Count(log.String(), "cannot be committed") != 2 {
		t.Errorf("hosts %v; logged:\n%s", st.Hosts(), &log)
	}
	at := st.Revision()
	if again, through := p.propose([]state.Command{drain("gone"), drain("h1")}, at, apply); through || again != 0 {
		t.Errorf("overtaken: again %s, through %t", again, through)
	}
	for range 2 {
		if again, through := p.propose([]state.Command{drain("gone"), drain("h1")}, at, apply); !through || again != leaderTick {
			t.Errorf("refused though nothing has moved: again %s, through %t", again, through)
		}
	}
	if h, _ := st.Host("h1"); h.Drain != topology.DrainDraining || strings.Count(log.String(), "cannot be committed") != 3 {
		t.Errorf("%+v; logged:\n%s", h, &log)
	}
}

func TestRolloutStepsShareLogEntriesAndOneRejectionBlocksNoOther(t *testing.T) {
	var cmds []state.Command
	for i := range maxRolloutSteps + 5 {
		cmds = append(cmds, state.Command{SetRollout: &state.SetRollout{App: fmt.Sprint(i), Revert: i == maxRolloutSteps+3}})
	}
	cmds = append(cmds, state.Command{SetDrain: &state.SetDrain{Host: "h1"}})

	for _, c := range []struct {
		invalidApp string
		entries    int
	}{{"", 5}, {fmt.Sprint(maxRolloutSteps + 1), 6}} {
		var committed []state.Command
		entries := 0
		isInvalid := func(cmd state.Command) bool { return cmd.SetRollout != nil && cmd.SetRollout.App == c.invalidApp }
		p := proposer{log: slog.New(slog.DiscardHandler)}
		_, proposedAll := p.propose(batchRolloutSteps(cmds), 1, func(cmd state.Command) (state.Result, error) {
			steps := []state.Command{cmd}
			if cmd.Batch != nil {
				steps = cmd.Batch.Commands
			}
			if slices.ContainsFunc(steps, isInvalid) {
				return state.Result{Err: &topology.Rejected{Kind: topology.RejectInvalid, Why: "invalid"}}, nil
			}
			committed, entries = append(committed, steps...), entries+1
			return state.Result{}, nil
		})
		if !proposedAll || entries != c.entries || !slices.Equal(committed, slices.DeleteFunc(slices.Clone(cmds), isInvalid)) {
			t.Errorf("%+v: %d commands in %d entries; all proposed: %t", c, len(committed), entries, proposedAll)
		}
	}
}
