//go:build linux

package dumps

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
)

// A second load would erase what clients have written since the first.
func TestDumpIsNotLoadedTwiceAfterAnAgentRestart(t *testing.T) {
	dir := t.TempDir()
	for _, want := range []string{"the load has begun", "has restarted meanwhile"} {
		ctx, stopAgent := context.WithCancel(t.Context())
		var reported string
		l := New(Config{
			Dir: dir, Logger: slog.New(slog.DiscardHandler),
			Repository: func(context.Context, state.TargetOrder) (restic.Repository, error) {
				return restic.Repository{}, errors.New("the load has begun")
			},
			Report: func(_ context.Context, _ uint64, result state.ProofResult) error {
				reported = result.Why
				stopAgent()
				return nil
			},
		})

		l.SetAssignments(state.HostAssignments{Loads: []state.LoadOrder{{ID: 7}}})
		if err := l.Run(ctx); err != nil || !strings.Contains(reported, want) {
			t.Errorf("the result is %q, %v; want %q", reported, err, want)
		}
	}
}
