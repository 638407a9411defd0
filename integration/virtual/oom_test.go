package virtual

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// TestKillForMemoryIsReported: the event and the status of a copy name a kill for memory, until
// the copy ends in another way.
func TestKillForMemoryIsReported(t *testing.T) {
	const limit, words = 64 << 20, "out of memory, limit 64MiB"
	Run(t, Config{Hosts: 1, Seed: 5}, func(t *testing.T, m *Mesh) {
		m.Found()
		m.Apply(App("web", 1))
		m.AwaitReady(time.Minute, "web", 1)
		h, id := m.Hosts[0], workload.CopyID{App: "web"}
		endUntil := func(end func() bool, why string, oomLimit int64) {
			m.Await(time.Minute, why, func(ctx context.Context) error {
				end()
				st, err := m.Status(ctx, "web")
				if err != nil {
					return err
				}
				if c := st.Copies[0]; !strings.HasPrefix(c.Why, why) || c.OutOfMemory != (oomLimit > 0) || c.MemoryLimit != oomLimit {
					return fmt.Errorf("status %+v", c)
				}
				return nil
			})
		}
		endUntil(func() bool { return h.Kernel().KillForMemory(id, limit) }, words, limit)

		var exit events.AppExited
		err := h.Stream(t.Context(), "/v1/local/events", url.Values{"since": {"1h"}, "filter": {"app.web.0.exited"}}, func(line []byte) bool {
			var e events.Event
			return json.Unmarshal(line, &e) == nil && json.Unmarshal(e.Data, &exit) == nil
		})
		if err != nil || !exit.OutOfMemory || exit.MemoryLimit != limit || exit.Reason != words || exit.Signal != "SIGKILL" {
			t.Errorf("event %+v, %v", exit, err)
		}
		endUntil(func() bool { return h.Kernel().Exit(id, 1) }, "exit 1", 0)
	})
}
