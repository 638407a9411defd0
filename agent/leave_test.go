package agent

import (
	"syscall"
	"testing"
)

// TestLeavingHostWaitsUntilItsCopiesHaveExited: the copies of a leaving host have ended before the host forgets its
// mesh.
func TestLeavingHostWaitsUntilItsCopiesHaveExited(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	slow := sleeper("slow", 1)
	slow.Run.Command = []string{"sh", "-c", "trap 'sleep 0.5; exit' TERM; while :; do sleep 0.1; done"}
	h.apply(t, slow)
	pid := h.awaitReady(t, "slow", 1).Copies[0].Pid
	if err := memberOf(h.agent).host.decommission.EndCopies(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, 0); err == nil {
		t.Error("its copy runs on")
	}
}
