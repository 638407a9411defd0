package virtual

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// failedUpdate updates db, which has a row, to a version that fails.
type failedUpdate struct {
	t      *testing.T
	m      *Mesh
	db     intent.App
	row    string // the file with the app's data
	stable string
	begun  int // the number of processes that had started before the update
}

// waysToKeepData each declare data for db, and return its directory.
var waysToKeepData = map[string]func(m *Mesh, db *intent.App, hostPath string) (dir string){
	"own volume": func(m *Mesh, db *intent.App, _ string) string {
		db.Volumes = map[string]intent.Volume{"data": {Path: "/data"}}
		return m.Hosts[0].CopyDir("db/0/volumes/data")
	},
	"borrowed volume": func(m *Mesh, db *intent.App, _ string) string {
		owner := App("owner", 1)
		owner.Volumes = map[string]intent.Volume{"data": {Path: "/data", Shared: true}}
		owner.Run.User, db.Run.User = "nobody", "nobody"
		m.Apply(owner)
		db.Volumes = map[string]intent.Volume{"data": {Path: "/data", From: "owner"}}
		return m.Hosts[0].CopyDir("owner/0/volumes/data")
	},
	"mount": func(_ *Mesh, db *intent.App, hostPath string) string {
		db.Mounts = map[string]intent.Mount{"/data": {Host: hostPath}}
		return hostPath
	},
	"state directory": func(m *Mesh, _ *intent.App, _ string) string { return m.Hosts[0].CopyDir("db/0/state") },
}

func runFailedUpdate(t *testing.T, way string, f func(u *failedUpdate)) {
	hostPath, _ := filepath.EvalSymlinks(t.TempDir())
	Run(t, Config{Hosts: 1, HostPaths: map[string][]string{"h1": {hostPath}}}, func(t *testing.T, m *Mesh) {
		m.Form()
		u := &failedUpdate{t: t, m: m, db: App("db", 1)}
		u.row = filepath.Join(waysToKeepData[way](m, &u.db, hostPath), "row")
		m.Apply(u.db)
		u.stable = u.await("steady", func(st topology.AppStatus) bool { return st.State == topology.AppSteady }).Version
		u.write("format 1")
		Sleep(time.Minute) // the host reports the files of $STATE_DIR
		u.begun = len(m.History().Spans)
		f(u)
	})
}

func (u *failedUpdate) write(text string) {
	u.m.must("write", errors.Join(os.MkdirAll(filepath.Dir(u.row), 0o755), os.WriteFile(u.row, []byte(text), 0o644)))
}

func (u *failedUpdate) await(what string, cond func(topology.AppStatus) bool) (st topology.AppStatus) {
	u.m.Await(3*time.Minute, "db is "+what, func(ctx context.Context) (err error) {
		if st, err = u.m.Status(ctx, "db"); err == nil && !cond(st) {
			err = fmt.Errorf("%+v", st)
		}
		return err
	})
	return st
}

// begin applies a version that runs the given command and fails its smoke check, and waits until it runs.
func (u *failedUpdate) begin(command ...string) {
	u.db.Run.Command, u.db.Checks = command, []intent.Check{{Type: intent.CheckSmoke, Command: []string{"exit", "1"}}}
	u.m.Apply(u.db)
	u.await("at its new version", func(st topology.AppStatus) bool {
		return st.Version != u.stable && st.Ready == 1 && st.Copies[0].Version == st.Version
	})
}

func (u *failedUpdate) wantRollback() {
	u.await("rolled back", func(st topology.AppStatus) bool { return st.Rollout.Outcome == topology.OutcomeRolledBack })
}

func (u *failedUpdate) wantHold() {
	u.await("held", func(st topology.AppStatus) bool { return st.State == topology.AppHeld })
	Sleep(time.Minute)
	if later := u.m.History().Spans[u.begun:]; slices.ContainsFunc(later, func(s Span) bool { return s.Version == u.stable }) {
		u.t.Fatalf("the old version has started: %v", later)
	}
	typeCommand(u.m, 1, "may have changed its data", "status", "--check")
	typeCommand(u.m, 0, "can use the data as it is now, run ganglion rollback db", "why", "db")
}

func TestFailedProgramIsRolledBackOnlyOnUntouchedData(t *testing.T) {
	for way := range waysToKeepData {
		t.Run(way, func(t *testing.T) {
			runFailedUpdate(t, way, func(u *failedUpdate) {
				u.begin("stubborn")
				u.wantRollback()

				u.write("more of format 1")
				u.begun = len(u.m.History().Spans)
				u.begin("stubborn")
				u.write("format two")
				u.wantHold()
				typeCommand(u.m, 0, "runs and is ready", "rollback", "db")
			})
		})
	}
}

func TestChangedDataIsRolledBackForTheSameProgramOrOnRequest(t *testing.T) {
	runFailedUpdate(t, "own volume", func(u *failedUpdate) {
		u.db.Run.Env = map[string]string{"V": "2"}
		u.begin("sleep")
		u.write("more of format 1")
		u.wantRollback()

		u.db.Update.OnFailure = intent.OnFailureRollback
		u.begin("stubborn")
		u.write("format two")
		u.wantRollback()
	})
}

func TestWriteDuringTheRollbackEndsItInAHold(t *testing.T) {
	runFailedUpdate(t, "own volume", func(u *failedUpdate) {
		u.db.Stop.Grace = 1500 * intent.Millisecond
		u.begin("stubborn")
		u.await("stopping its failed version", func(st topology.AppStatus) bool { return st.Copies[0].State == topology.CopyStopping })
		u.write("format two")
		u.wantHold()

		u.m.Hosts[0].Kill()
		u.m.Hosts[0].Start()
		u.wantHold()
		typeCommand(u.m, 0, "runs and is ready", "rollback", "db")
	})
}

func TestHoldForChangedDataOutlastsFurtherAttempts(t *testing.T) {
	runFailedUpdate(t, "own volume", func(u *failedUpdate) {
		u.begin("stubborn")
		u.write("format two")
		u.wantHold()

		// The next version writes nothing itself.
		u.m.Hosts[0].Kill()
		u.m.Hosts[0].Start()
		u.db.Run.Env = map[string]string{"V": "3"}
		u.begin("stubborn")
		u.wantHold()

		typeCommand(u.m, 0, "", "drain", "h1", "--yes")
		typeCommand(u.m, 0, "", "undrain", "h1")
		u.wantHold()
		typeCommand(u.m, 0, "runs and is ready", "rollback", "db")
	})
}

func TestRestartOfTheAgentDoesNotCountAsChangedData(t *testing.T) {
	runFailedUpdate(t, "own volume", func(u *failedUpdate) {
		u.begin("stubborn")
		u.m.Hosts[0].Kill()
		u.m.Hosts[0].Start()
		u.wantRollback()
	})
}
