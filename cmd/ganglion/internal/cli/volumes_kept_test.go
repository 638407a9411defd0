package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

// The commands lead from a deleted app back to its data, on another host, and then clear what is left.
func TestDataOfADeletedAppCanBeRestored(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 13, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db := virtual.App("db", 1)
		db.Volumes, db.Place.Host = map[string]intent.Volume{"data": {}}, "h1"
		row := func(host string) string { return filepath.Join(m.Host(host).CopyDir("db/0"), "state/row") }
		write := func(host, text string) {
			if err := errors.Join(os.MkdirAll(filepath.Dir(row(host)), 0o755), os.WriteFile(row(host), []byte(text), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		awaitKept := func(n int) (list []topology.KeptData) {
			m.Await(time.Minute, "kept data", func(context.Context) error {
				got, _ := onMesh(t, m, "", "volume", "list", "--kept", "-o", "json")
				if list = nil; json.Unmarshal([]byte(got.out), &list) != nil || len(list) != n {
					return fmt.Errorf("%+v", got)
				}
				return nil
			})
			return list
		}
		expect(t, m, 0, "is ready", declared(t, db, "1"), "apply -")
		write("h1", "first")
		expect(t, m, 0, "no data is kept", "", "volume list --kept")
		expect(t, m, 0, "", "", "delete db --yes")
		id := awaitKept(1)[0].ID
		expect(t, m, 0, id, "", "volume list db")

		db.Place.Host = "h2"
		restore := "volume restore db/0 " + id
		expect(t, m, 2, "", declared(t, db, "1"), "plan - --kept-data")
		expect(t, m, 1, "from a deleted app; apply --kept-data starts it from that data", declared(t, db, "1"), "plan -")
		expect(t, m, 1, "say --accept empty-start", declared(t, db, "1"), "apply -")
		expect(t, m, 0, "db/0 begins empty", declared(t, db, "1"), "apply - --accept empty-start")
		write("h2", "second")
		expect(t, m, 0, "unrelated", "", "volume list")
		expect(t, m, exitUsage, "is not the id of kept data", "", "volume restore db yesterday")
		expect(t, m, 1, "no host reports it", "", "volume restore db 0123456789 --yes")
		expect(t, m, exitUsage, "the data of db/0 that h1 keeps", "", restore)
		expect(t, m, exitUsage, "may be that of a deleted app", "", restore)
		expect(t, m, 0, "db/0: has its data on h2", "", restore+" --yes")

		awaitKept(2)
		expect(t, m, exitUsage, "--yes", "", "volume clear db")
		expect(t, m, 0, id+": deleted", "", "volume clear db "+id+" --yes")
		expect(t, m, 0, "of db/0 on h2", "", "volume clear db --yes")
		expect(t, m, 1, "no host keeps such data", "", "volume clear db --yes")
		if got, err := os.ReadFile(row("h2")); string(got) != "first" {
			t.Errorf("the copy has %q: %v", got, err)
		}
	})
}
