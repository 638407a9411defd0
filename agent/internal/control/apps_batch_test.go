package control

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestBatchThatFailsMidwayListsDoneAndRemainingOperations(t *testing.T) {
	operations := []api.Operation{{Action: api.BatchDelete, Target: "a"}, {Action: api.BatchDelete, Target: "b"}, {Action: api.BatchDelete, Target: "c"}}
	err := partlyCommitted(api.Errorf(api.CodeNoLeader, "no leader"), operations, 1)
	if api.CodeOf(err) != api.CodeUnknown || !strings.Contains(err.Error(), "already done: delete a; left to do: delete b, delete c") {
		t.Errorf("%s: %v", api.CodeOf(err), err)
	}
}
