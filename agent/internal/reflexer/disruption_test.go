package reflexer

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// stillReady reports its copies as ready, whatever an action does to them.
type stillReady struct {
	Copies
	ids []workload.CopyID
}

func (s stillReady) Reports() []copies.CopyReport {
	reports := make([]copies.CopyReport, len(s.ids))
	for i, id := range s.ids {
		reports[i].ID, reports[i].Ready = id, true
	}
	return reports
}

// A copy counts as down from the decision to end it, although its report follows later.
func TestCopyBeingStoppedCountsAsDown(t *testing.T) {
	first, second := workload.CopyID{App: "web"}, workload.CopyID{App: "web", N: 1}
	budget := &disruptionBudget{
		assignments: &assigned{},
		copies:      stillReady{ids: []workload.CopyID{first, second}},
		reserved:    map[workload.CopyID]bool{},
	}
	if err := budget.acquire(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	if budget.acquire(t.Context(), second) == nil {
		t.Fatal("both copies are taken at once")
	}
	budget.release(first)
	if err := budget.acquire(t.Context(), second); err != nil {
		t.Errorf("after the first action: %v", err)
	}
}
