package integration

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

// savingMesh is a mesh with the backup target disk.
type savingMesh struct {
	*rig.Rig
	t          testing.TB
	repository string
}

func newSavingMesh(t testing.TB, hosts int) savingMesh {
	return savingMesh{repository: restictest.Quick(t), Rig: rig.New(t, hosts), t: t}
}

// start starts the first host, and declares the target together with apps.
func (m savingMesh) start(apps ...string) *rig.Host {
	h := m.Hosts[0]
	m.startAgent(h)
	h.Must("init", "--name", "test")
	if out, err := commandOn(m.t.Context(), h, "sh", "-c", `echo "$0" | ganglion secret set restic-password`, restictest.Password).CombinedOutput(); err != nil {
		m.t.Fatalf("%v\n%s", err, out)
	}
	h.Must("apply", h.File("target.hcl", fmt.Sprintf(lostTarget, m.repository)+strings.Join(apps, "")))
	return h
}

// startAgent starts the agent of a host, with a restic at normal priority.
func (m savingMesh) startAgent(h *rig.Host) {
	restic, _ := exec.LookPath("restic")
	m.Env = []string{"PATH=" + filepath.Dir(h.File("restic", restictest.Prompt(restic))) + ":" + os.Getenv("PATH")}
	h.StartAgent()
}

// join adds the second host.
func (m savingMesh) join() *rig.Host {
	rig.AllowPlainLink(m.Hosts[0].Must)
	m.Hosts[1].StartAgent()
	m.Hosts[1].Must("join", m.Hosts[0].Addr, "--token", m.Token())
	m.AwaitHosts(2)
	return m.Hosts[1]
}

// says runs ganglion, which must exit with code and print text. It returns all output.
func (m savingMesh) says(h *rig.Host, code int, text string, args ...string) string {
	m.t.Helper()
	out, errs, got := h.CLI(args...)
	if got != code || !strings.Contains(out+errs, text) {
		m.t.Fatalf("ganglion %s: exit %d, want %d and %q in\n%s%s", strings.Join(args, " "), got, code, text, out, errs)
	}
	return out + errs
}

// inState runs a script in the STATE_DIR of an app.
func (m savingMesh) inState(h *rig.Host, app, script, want string) string {
	m.t.Helper()
	return m.says(h, 0, want, "exec", app, "--", "sh", "-ec", "cd $STATE_DIR; "+script)
}

// backups returns the backups of an app, oldest first.
func (m savingMesh) backups(h *rig.Host, app string) []api.Backup {
	m.t.Helper()
	agent := h.Client() // restic can take longer than Host.Get waits
	defer agent.CloseIdle()
	var list api.Backups
	if err := agent.Get(m.t.Context(), "/v1/backups", nil, &list); err != nil || list.Targets[0].Error != "" {
		m.t.Fatalf("list backups: %+v, %v", list.Targets, err)
	}
	return slices.DeleteFunc(list.Backups, func(b api.Backup) bool { return !strings.HasPrefix(b.Copy, app+"/") })
}

func (m savingMesh) awaitBackupOfMesh(h *rig.Host) {
	m.t.Helper()
	rig.Await(m.t, func() error {
		var mesh api.Mesh
		if err := h.Get("/v1/mesh", &mesh); err != nil || len(mesh.BackupChores) != 2 || mesh.BackupChores[1].Successes == 0 {
			return fmt.Errorf("no backup of the mesh: %+v, %v", mesh.BackupChores, err)
		}
		return nil
	})
}

// restic runs plain restic in a directory.
func (m savingMesh) restic(dir string, args ...string) string {
	m.t.Helper()
	cmd := exec.Command("restic", append([]string{"--no-cache", "--repo", m.repository}, args...)...)
	cmd.Dir, cmd.Env = dir, []string{"RESTIC_PASSWORD=" + restictest.Password}
	out, err := cmd.CombinedOutput()
	if err != nil {
		m.t.Fatalf("restic %q: %v\n%s", args, err, out)
	}
	return string(out)
}

const photosApps = `app "photos" {
  run { command = ["sleep", "100000"] }
  update { healthy_for = "100ms" }
  volume "data" {
    backup {
      to       = "disk"
      schedule = "@yearly"
      files    = true
    }
  }
}
app "other" {
  run { command = ["sleep", "100000"] }
  update { healthy_for = "100ms" }
  volume "scratch" {}
}
`

// A single host backs up a volume that is larger than its free space.
func TestVolumeLargerThanTheFreeSpaceIsBackedUp(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 2)
	disk := m.Hosts[0].MountDisk(512 << 20)
	h := m.start()
	apps := h.File("apps.hcl", photosApps)
	h.Must("apply", apps)
	m.inState(h, "photos", "echo first >row; chmod 600 row; head -c 100M /dev/zero >film", "")
	disk.LeaveRoom(90 << 20)
	first := strings.Fields(m.says(h, 0, "photos/0: backed up to disk as ", "backup", "now", "photos"))[6]
	m.says(h, 0, first, "backup", "list", "photos")
	if st, err := status(h, "photos"); err != nil || st.Data[0].Mirror != nil || st.Data[0].Backup.Host != h.Name {
		t.Errorf("its data is %+v, %v", st.Data, err)
	}
	if got := m.restic("/", "snapshots", "--no-lock", first) + m.restic("/", "dump", "--no-lock", first,
		"/state/row"); !strings.Contains(got, "lineage=") || !strings.HasSuffix(got, "first\n") {
		t.Errorf("plain restic finds\n%s", got)
	}

	m.inState(h, "photos", "rm row film", "")
	m.says(h, 1, "its volumes are empty", "backup", "now", "photos")
	m.says(h, 0, "backup of photos/0 is late", "status", "photos")
	m.inState(h, "photos", "echo second >row; chmod 600 row; mkdir index; touch index/faces.sqlite", "")
	m.says(h, 0, "backed up", "backup", "now", "photos")
	m.says(h, 0, "looks like a database (it has the file state/index/faces.sqlite)", "apply", apps)
	m.says(h, 0, "other/0: has its data", "backup", "restore", "photos", "--as", "other", "--yes")
	m.inState(h, "other", "echo more >>row; cat row", "second\nmore")

	second := m.join()
	m.says(h, 0, "has its data on "+second.Name, "backup", "restore", "photos", "--id", first, "--host", second.Name, "--yes")
	m.inState(h, "photos", "echo more >>row; cat row; wc -c <film", "first\nmore\n104857600")

	m.inState(h, "photos", "rm film", "")
	h.Must("apply", h.File("apps.hcl", strings.Replace(photosApps, "backup {", "mirror { max_pause = \"30s\" }\nbackup {", 1)))
	m.says(h, 0, "backed up", "backup", "now", "photos")
	rig.Await(t, func() error {
		st, err := status(h, "photos")
		if err == nil && (st.Data[0].Mirror.Host != h.Name || st.Data[0].Backup.Host != second.Name) {
			err = fmt.Errorf("the mirror is %+v, and the backup %+v", st.Data[0].Mirror, st.Data[0].Backup)
		}
		return err
	})
}

// mostOfRestic bounds the time of a backup of files, as a ratio to plain restic.
const mostOfRestic = 1.2

// BenchmarkBackupOfFiles times `backup now` and plain restic in turns, each on 1,000 new files of
// 1 MB. Both run at normal priority.
func BenchmarkBackupOfFiles(b *testing.B) {
	m := newSavingMesh(b, 1)
	h := m.start()
	h.Must("apply", h.File("apps.hcl", photosApps))
	state := strings.TrimSpace(m.inState(h, "photos", "pwd", ""))
	h.Must("backup", "now", "photos")
	var ours, plain time.Duration
	for _, byAgent := range []bool{true, false, false, true} {
		dir, photo := filepath.Join(state, "album"), make([]byte, 1<<20)
		err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o755))
		for i := range 1000 {
			rand.Read(photo)
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), photo, 0o644))
		}
		if err = errors.Join(err, exec.Command("sync", "--file-system", dir).Run()); err != nil {
			b.Fatal(err)
		}
		if begun := time.Now(); byAgent {
			h.Must("backup", "now", "photos")
			ours += time.Since(begun)
		} else {
			m.restic(filepath.Dir(state), "backup", "state")
			plain += time.Since(begun)
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(plain.Seconds()/2, "restic-s")
	if b.ReportMetric(ours.Seconds()/plain.Seconds(), "x-restic"); ours.Seconds() > mostOfRestic*plain.Seconds() {
		b.Errorf("two backups took %v, and %v with plain restic; the bound is %v times", ours, plain, mostOfRestic)
	}
}
