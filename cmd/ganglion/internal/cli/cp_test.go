package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

// seedDir returns a directory with the file "rows".
func seedDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "rows"), []byte("seed"), 0o644); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestCpReachesEveryKindOfCopy(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db, job := filesApp("/srv/a"), virtual.App("dump", 1)
		db.Count = new(2)
		job.Count, job.Once, job.Run.Command = nil, true, []string{"exit", "0"}
		m.Apply(db)
		m.AwaitReady(time.Minute, "db", 2)
		expect(t, m, 0, "is done", declared(t, job, "1"), "apply -")
		expect(t, m, 0, "stopped", "", "stop db/1")
		seed := seedDir(t)
		for into, from := range map[string]string{"db/0:files": "db/0:/srv/a/rows", "db/1:/srv/a/": "db/1:files/.", "dump:state": "dump:state/rows"} {
			back := t.TempDir()
			expect(t, m, 0, "", "", "cp "+seed+"/. "+into)
			expect(t, m, 0, "", "", "cp "+from+" "+back)
			if text, err := os.ReadFile(filepath.Join(back, "rows")); string(text) != "seed" {
				t.Errorf("%s: %q, %v", from, text, err)
			}
		}
		findsRows(t, m)
		awaitOutput(t, m, `"direction":"into"`, "events app.db.1.files_copied -o json")

		for _, c := range []struct {
			line string
			code int
			want string
		}{
			{"db:files .", 1, "several copies; name one, as in db/0"},
			{"db/7:files .", 1, "no such copy"},
			{"none:files .", 1, "none"},
			{"db/0:data/rows .", 1, "begin it with files"},
			{"dump:data .", 1, "begin the path with state"},
			{"db/0:files/none .", 1, `read "none": no such file`},
			{"db/0:files/../.. .", 1, "leads out of volume files"},
			{"db/0:files/rows " + seed + "/none/", 1, "no such directory"},
			{seed + "/none db/0:files", 1, "no such file"},
			{seed + " db/0:files/rows", 1, "a directory cannot replace the file"},
			{"a ./b:c", exitUsage, "neither path is in a copy"},
			{"db/0:files db/1:files", exitUsage, "both paths are in copies"},
			{"db/0:files/rows -", exitUsage, "name a local file"},
		} {
			got, _ := onMesh(t, m, "", strings.Fields("cp "+c.line)...)
			if got.code != c.code || !strings.Contains(got.errs, c.want) || strings.Count(got.errs, "\n") != 1 {
				t.Errorf("cp %s: exit %d, %q; want %d, %q", c.line, got.code, got.errs, c.code, c.want)
			}
		}
	})
}

// stopAndLoseData fills the volumes of the app db, stops it, and deletes the directory of its copy.
func stopAndLoseData(t *testing.T, m *virtual.Mesh) {
	t.Helper()
	fillVolumes(t, m)
	expect(t, m, 0, "stopped", "", "stop db")
	if err := os.RemoveAll(m.Host("h1").CopyDir("db/0")); err != nil {
		t.Fatal(err)
	}
}

func TestCpCanRefillACopyWhoseDataIsMissing(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(filesApp("/srv/a"))
		m.AwaitReady(time.Minute, "db", 1)
		seed := seedDir(t)
		lose := func() {
			t.Helper()
			stopAndLoseData(t, m)
			expect(t, m, 1, "ganglion cp BACKUP/. db/0:files", "", "start db")
			expect(t, m, 0, "stopped", "", "stop db")
		}
		lose()
		expect(t, m, 1, "its data is missing", "", "cp db:files "+seed)
		expect(t, m, 1, "no such file", "", "cp "+seed+" db:files/no/where")
		expect(t, m, 1, "its data is missing", "", "start db")
		expect(t, m, 0, "stopped", "", "stop db")
		expect(t, m, 0, "", "", "cp "+seed+"/. db:files")
		expect(t, m, 0, "db: started", "", "start db")
		findsRows(t, m)

		// The first start on empty data sets the old directory aside, but not the new files.
		lose()
		expect(t, m, 0, "", "", "move db h1 --empty --yes --detach")
		virtual.Sleep(10 * time.Second)
		expect(t, m, 0, "", "", "cp "+seed+"/. db:files")
		expect(t, m, 0, "db: started", "", "start db")
		findsRows(t, m)
	})
}

// A recovery is refused once the data is back, so the status must not go on advising one.
func TestStatusAdvisesARestartOnceMissingFilesAreBack(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(filesApp("/srv/a"))
		m.AwaitReady(time.Minute, "db", 1)
		stopAndLoseData(t, m)
		expect(t, m, 1, "its data is missing", "", "start db")

		expect(t, m, 0, "", "", "cp "+seedDir(t)+"/. db:files")
		virtual.Sleep(10 * time.Second)
		got, _ := onMesh(t, m, "", "status", "db")
		if !strings.Contains(got.out, "to try again: ganglion restart db/0") || strings.Contains(got.out, "is missing") {
			t.Errorf("the status is\n%s", got.out)
		}
		expect(t, m, 0, "", "", "restart db/0")
		findsRows(t, m)
	})
}
