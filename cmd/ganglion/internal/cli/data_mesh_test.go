package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

// filesApp has the volume "files" at path, or no volume for "".
func filesApp(path string) intent.App {
	db := virtual.App("db", 1)
	db.Update.HealthyFor = intent.Second
	if path != "" {
		db.Volumes = map[string]intent.Volume{"files": {Path: path}}
	}
	return db
}

// putRows writes a file into the volume "files" of a copy on a host, and returns its path.
func putRows(t *testing.T, h *virtual.Host, id string) string {
	t.Helper()
	path := filepath.Join(h.CopyDir(id), "volumes/files/rows")
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte("1"), 0o644)); err != nil {
		t.Fatal(err)
	}
	return path
}

// fillVolumes writes a file for each running copy of db, and waits until a snapshot knows of the
// files. It returns the snapshot's file.
func fillVolumes(t *testing.T, m *virtual.Mesh) (snapshot string) {
	t.Helper()
	for _, s := range m.History().Running("db") {
		putRows(t, m.Host(s.Host), s.Copy.String())
	}
	snapshot = filepath.Join(t.TempDir(), "mesh.snap")
	m.Await(time.Minute, "checkpoints with files", func(context.Context) error {
		expect(t, m, 0, "", "", "snapshot save "+snapshot)
		b, _, err := readSnapshot(&cli{}, snapshot)
		if err != nil {
			return err
		}
		db, _ := b.State.App("db")
		for _, h := range db.Homes {
			if h.Checkpoint.Filled == "" {
				return errors.New("no files on " + h.Host)
			}
		}
		return nil
	})
	return snapshot
}

// findsRows checks that the running copy of db has the file of putRows.
func findsRows(t *testing.T, m *virtual.Mesh) {
	t.Helper()
	s := m.History().Running("db")[0]
	if _, err := os.Stat(filepath.Join(m.Host(s.Host).CopyDir(s.Copy.String()), "volumes/files/rows")); err != nil {
		t.Error(err)
	}
}

func awaitOutput(t *testing.T, m *virtual.Mesh, text, line string) {
	t.Helper()
	m.Await(3*time.Minute, line+" says "+text, func(context.Context) error {
		if got, _ := onMesh(t, m, "", strings.Fields(line)...); !strings.Contains(got.out+got.errs, text) {
			return errors.New(got.out + got.errs)
		}
		return nil
	})
}

func TestRollbackWarnsOfVolumeFilesLeftBehind(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		status := func() topology.AppStatus {
			st, err := m.Status(t.Context(), "db")
			if err != nil {
				t.Fatal(err)
			}
			return st
		}
		m.Apply(filesApp(""))
		expect(t, m, 0, "is ready", declared(t, filesApp(""), "1"), "apply -")
		bare, snapshot := status().Version, filepath.Join(t.TempDir(), "bare.snap")
		expect(t, m, 0, "", "", "snapshot save "+snapshot)
		expect(t, m, 2, `hides the files that its hosts have in "/srv/a"`, declared(t, filesApp("/srv/a"), "2"), "plan -")
		expect(t, m, 0, "is ready", declared(t, filesApp("/srv/a"), "2"), "apply -")
		expect(t, m, 0, "is ready", "", "rollback db") // the volume has no files yet
		expect(t, m, 0, "is ready", declared(t, filesApp("/srv/a"), "2"), "apply -")
		fillVolumes(t, m)
		expect(t, m, 0, "is ready", declared(t, filesApp("/srv/b"), "3"), "apply -")

		latest := status().Version
		expect(t, m, 1, "would see its files in /srv/a, and no longer in /srv/b", "", "rollback db")
		expect(t, m, 1, "would no longer see its files in /srv/b", "", "rollback db --to "+bare)
		expect(t, m, 1, "is not kept", "", "rollback db --to 0123456789ab")
		if now := status().Version; now != latest {
			t.Fatalf("a refused rollback went from version %s to %s", latest, now)
		}
		expect(t, m, 0, "is ready", "", "rollback db --yes")
		expect(t, m, 0, `parted from files of its volume "files"`, "", "rollback db --yes --to "+bare)
		expect(t, m, 0, "is ready", declared(t, filesApp("/srv/a"), "2"), "apply -")
		findsRows(t, m)

		fillVolumes(t, m)
		expect(t, m, 1, "say --yes", declared(t, filesApp(""), "4"), "apply -")
		expect(t, m, 0, "would no longer see its files in /srv/a", "", "snapshot restore --yes "+snapshot)
	})
}

func TestApplyWithYesWarnsOfVolumeFilesLeftBehind(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(filesApp("/srv/a"))
		expect(t, m, 0, "is ready", declared(t, filesApp("/srv/a"), "1"), "apply -")
		fillVolumes(t, m)
		expect(t, m, 1, "otherwise apply needs --yes", declared(t, filesApp(""), "2"), "plan -")
		expect(t, m, 2, "", declared(t, filesApp(""), "2"), "plan - --yes")
		expect(t, m, 0, `parted from files of its volume "files"`, declared(t, filesApp(""), "2"), "apply - --yes")
	})
}

func TestAutomaticRollbackWarnsOfFilesLeftBehind(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(filesApp(""))
		expect(t, m, 0, "is ready", declared(t, filesApp(""), "1"), "apply -")
		s := m.History().Running("db")[0]
		putRows(t, m.Host(s.Host), s.Copy.String())
		failing := filesApp("/srv/a")
		failing.Checks, failing.Update.Deadline = []intent.Check{{Type: intent.CheckExec, Command: []string{"exit", "1"}}}, 20*intent.Second
		stays := "which stay in apps/" + s.Copy.String() + "/volumes/files on " + s.Host
		expect(t, m, 1, stays, declared(t, failing, "2"), "apply -")
		expect(t, m, 0, stays, "", "status db -o json")
		expect(t, m, 0, "is ready", declared(t, filesApp("/srv/a"), "3"), "apply -")
		findsRows(t, m)
	})
}

func TestPerHostAppWaitsForItsDataInANewMesh(t *testing.T) {
	db := filesApp("/srv/a")
	db.Count, db.PerHost = nil, true
	var saved []byte
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(db)
		m.AwaitReady(time.Minute, "db", 2)
		var err error
		if saved, err = os.ReadFile(fillVolumes(t, m)); err != nil {
			t.Fatal(err)
		}
	})
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 2}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(db)
		expect(t, m, 0, "", "", "delete db --yes")
		starts := len(m.History().Spans)
		expect(t, m, 0, "it waits for ganglion move db/1 HOST --restore", string(saved), "snapshot restore --new-mesh --yes -")
		awaitOutput(t, m, "ganglion move db/1 h2 --empty", "status db -o json")
		awaitOutput(t, m, "which has its data", "why db")
		expect(t, m, exitUsage, "name one of db/0, db/1", "", "move db h3 --restore")
		expect(t, m, 1, "--restore", "", "move db/0 h3")

		expect(t, m, 0, "waits on h3", "", "move db/0 h3 --restore")
		expect(t, m, 1, "host h3 has db/0", "", "move db/1 h3 --restore")
		awaitOutput(t, m, "its data is missing", "status db -o json")
		if got, took := onMesh(t, m, "", "restart", "db/0"); got.code != 1 || !strings.Contains(got.errs, "its data is missing") || took > 10*time.Second {
			t.Errorf("restart without the data: %+v after %s", got, took)
		}
		if spans := m.History().Spans; len(spans) != starts {
			t.Fatalf("started without its data: %v", spans[starts:])
		}
		putRows(t, m.Host("h3"), "db/0")
		expect(t, m, 0, "restarted", "", "restart db/0")
		findsRows(t, m)

		expect(t, m, 0, "db/1: runs on h1", "", "move db/1 h1 --empty --yes")
		m.AwaitReady(time.Minute, "db", 3)
	})
}

// A restart that fails for missing data holds the app. The status then has the old error for a
// moment after each start.
func TestStartOfAHaltedAppIgnoresTheStaleError(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(filesApp("/srv/a"))
		m.AwaitReady(time.Minute, "db", 1)
		fillVolumes(t, m)
		if err := os.RemoveAll(filepath.Join(m.Host("h1").CopyDir("db/0"), "volumes")); err != nil {
			t.Fatal(err)
		}
		expect(t, m, 1, "its data is missing", "", "restart db")
		awaitOutput(t, m, `"held"`, "status db -o json")
		awaitOutput(t, m, "its directory", "status db -o json")
		got, _ := onMesh(t, m, "", "status", "--check")
		if strings.Count(got.out, "ganglion restart db/0") != 1 || strings.Contains(got.out, "apply") || strings.Contains(got.out, "Version") {
			t.Errorf("the trouble blames the version, or does not give the remedy once:\n%s", got.out)
		}
		expect(t, m, 0, "stopped", "", "stop db")
		expect(t, m, 1, "its data is missing", "", "start db")
		expect(t, m, 0, "stopped", "", "stop db")
		putRows(t, m.Host("h1"), "db/0")
		expect(t, m, 0, "db: started", "", "start db")
		findsRows(t, m)
	})
}
