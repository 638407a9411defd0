package network

import (
	"net/netip"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// A service of Compose gets clients before it is ready, but not on half-loaded data.
func TestCopyGetsNoTrafficWhileLoadingADump(t *testing.T) {
	var db names.App
	db.Service = "db"
	own := &localCopyInspector{namesTable: &NamesTableCache{table: names.Table{Apps: map[string]names.App{"db": db}}}}
	for want, loading := range []bool{true, false} {
		c := copies.CopyReport{ID: workload.CopyID{App: "db"}, CopyObs: state.CopyObs{
			CopyFacts: state.CopyFacts{Loading: loading, Pid: 7, Addr: netip.MustParseAddr("10.198.0.2")},
		}}
		if got := own.readyCopies([]copies.CopyReport{c}, 1); len(got) != want {
			t.Errorf("loading = %t: the table gets %+v", loading, got)
		}
	}
}
