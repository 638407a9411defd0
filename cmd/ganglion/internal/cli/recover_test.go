package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestParseTimeOrAge(t *testing.T) {
	now := time.Date(2026, 3, 2, 12, 0, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"2026-03-01T12:00:00Z": "03-01 12:00:00", "2026-03-01t12:00z": "03-01 12:00:00", " 2026-03-01 12:00 ": "03-01 11:00:00",
		"2026-03-01 12:00:30": "03-01 11:00:30", "2026-03-01": "03-01 22:59:59", "2h": "03-02 09:00:00", "1d ago": "03-01 11:00:00",
		"yesterday": "", "-2h": "", "01.03.2026": "", "": "",
	} {
		got, err := parseTimeOrAge(text, now)
		if (err != nil) != (want == "") || err == nil && got.UTC().Format("01-02 15:04:05") != want {
			t.Errorf("%q is %v, %v; want %q", text, got.UTC(), err, want)
		}
	}
}

// TestCommandsRestartACopyFromItsMirrorAfterHostLoss: the commands lead from a lost host to a running copy, and name the age of its data.
func TestCommandsRestartACopyFromItsMirrorAfterHostLoss(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 12}, func(t *testing.T, m *virtual.Mesh) {
		home, holder := mirroredDB(t, m)
		move := "move db " + holder
		expect(t, m, 0, "on "+holder+", ", "", "volume list")
		expect(t, m, 0, "db/0: mirror: on "+holder, "", "status db")
		expect(t, m, 1, "has newer data", "", move+" --from-mirror --yes")
		home.Crash()
		virtual.Sleep(30 * time.Second)
		expect(t, m, 1, "ganglion move db/0 "+holder+" --from-mirror", "", move)
		expect(t, m, exitUsage, "seconds ago", "", move+" --from-mirror")
		expect(t, m, 0, "db/0: has its data on "+holder+" from the mirror on "+holder, "", move+" --from-mirror --yes")
		if _, err := os.Stat(filepath.Join(m.Host(holder).CopyDir("db/0"), "state/row")); err != nil {
			t.Error(err)
		}
	})
}

// mirroredDB forms a mesh with the app db, whose mirror has the file row.
func mirroredDB(t *testing.T, m *virtual.Mesh) (*virtual.Host, string) {
	m.Form()
	db := virtual.App("db", 1)
	db.Volumes = map[string]intent.Volume{"data": {Mirror: &intent.Mirror{Every: 5 * intent.Second}}}
	m.Apply(db)
	m.AwaitReady(30*time.Second, "db", 1)
	home := m.Host(m.History().Running("db")[0].Host)
	dir := filepath.Join(home.CopyDir("db/0"), "state")
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "row"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	holder, written := "", time.Now()
	m.Await(time.Minute, "a mirror", func(ctx context.Context) error {
		st, err := m.Status(ctx, "db")
		if err != nil || !st.Data[0].Mirror.Taken.After(written) {
			return errors.Join(err, errors.New("none yet"))
		}
		holder = st.Data[0].Mirror.Host
		return nil
	})
	return home, holder
}

func TestPlanDoesNotSuggestMovingToADrainedHost(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 12}, func(t *testing.T, m *virtual.Mesh) {
		home, holder := mirroredDB(t, m)
		third := m.Hosts[slices.IndexFunc(m.Hosts, func(h *virtual.Host) bool { return h != home && h.Name != holder })].Name
		plan, move := "plan --lose "+home.Name+" --drain "+holder, "move db/0 "+third+" --from-mirror"
		for line, want := range map[string]string{
			plan: "To start it from its mirror: ganglion " + move, plan + " --drain " + third: "2 being emptied (drain). To let host ",
		} {
			if got, _ := onMesh(t, m, "", strings.Fields(line)...); !strings.Contains(got.out, want) {
				t.Errorf("%s: want %q in\n%s%s", line, want, got.out, got.errs)
			}
		}
		home.Crash()
		virtual.Sleep(30 * time.Second)
		expect(t, m, 0, "", "", "drain "+holder)
		virtual.Sleep(30 * time.Second)
		expect(t, m, 0, "db/0: has its data on "+third, "", move+" --yes")
	})
}
