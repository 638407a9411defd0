package api

import (
	"strings"
	"testing"
)

func TestBatchThatFailsMidwayListsDoneAndRemainingOperations(t *testing.T) {
	operations := []Operation{{Action: BatchDelete, Target: "a"}, {Action: BatchDelete, Target: "b"}, {Action: BatchDelete, Target: "c"}}
	err := PartlyCommitted(Errorf(CodeNoLeader, "no leader"), operations, 1)
	if CodeOf(err) != CodeUnknown || !strings.Contains(err.Error(), "already done: delete a; left to do: delete b, delete c") {
		t.Errorf("%s: %v", CodeOf(err), err)
	}
}
