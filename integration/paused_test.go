package integration

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// An agent that was paused, as on a suspended machine, emits the length of the pause.
func TestPausedHostEmitsAnEvent(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 1)
	h := r.Hosts[0]
	h.StartAgent()
	h.Must("init", "--name", "test")
	rig.Await(t, func() error { // the loop that samples vitals also detects pauses
		var hosts []api.Host
		err := h.Get("/v1/local/hosts", &hosts)
		if err == nil && (len(hosts) != 1 || hosts[0].Vitals.AgeMS < 0) {
			err = errors.New("the host has no vitals yet")
		}
		return err
	})
	h.Signal(syscall.SIGSTOP)
	time.Sleep(8 * time.Second) // longer than the interval at which the agent checks its clock
	h.Signal(syscall.SIGCONT)
	rig.Await(t, func() error {
		if out, errs, code := h.CLI("events", "--since", "1m", "host.*.paused"); code != 0 || !strings.Contains(out, "gap_ms=") {
			return errors.New(out + errs)
		}
		return nil
	})
}
