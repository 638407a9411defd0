package leader

import (
	"log/slog"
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
