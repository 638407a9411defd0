package virtual

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Commands decide by these fields. The test avoids package client, which derives missing ones.
func TestAPIErrorsAndStatusGiveTheirCausesInStructuredFields(t *testing.T) {
	t.Parallel()
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		for _, h := range m.Hosts {
			for path, missing := range map[string]string{"/v1/apps/none/restart": "app", "/v1/hosts/none/drain": "host"} {
				err := h.Post(t.Context(), path, nil, struct{}{}, nil)
				if e, ok := errors.AsType[*api.Error](err); !ok || e.Missing != missing {
					t.Errorf("%s at %s: %#v, want Missing %q", path, h.Name, err, missing)
				}
			}
		}
		await := func(app string, wanted func(topology.AppStatus) bool) (st topology.AppStatus) {
			m.Await(5*time.Minute, "the status of "+app, func(ctx context.Context) (err error) {
				if st, err = m.Status(ctx, app); err == nil && !wanted(st) {
					err = fmt.Errorf("%+v", st)
				}
				return err
			})
			return st
		}
		bad, db := App("bad", 1), App("db", 1)
		bad.Run.Command, db.Volumes = []string{"exit", "1"}, map[string]intent.Volume{"data": {}}
		m.Apply(bad)
		m.Apply(db)
		await("bad", func(st topology.AppStatus) bool { return st.FailedCopy == "bad/0" && st.WhyCopy == "bad/0" })
		home := await("db", func(st topology.AppStatus) bool { return st.Ready == 1 }).Copies[0].Host
		m.AwaitVoters(time.Minute, 3)
		m.Host(home).Crash()
		await("db", func(st topology.AppStatus) bool { return strings.HasPrefix(st.Copies[0].DataWait, "waits for "+home) })
	})
}
