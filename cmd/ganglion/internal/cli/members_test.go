//go:build linux

package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// clusterApp declares the app kv, whose quorum is a majority.
func clusterApp(count int, backup *intent.Backup) intent.App {
	app := virtual.App("kv", count)
	app.Ports, app.Volumes = map[string]intent.Port{"peer": {Peers: true}}, map[string]intent.Volume{"data": {Backup: backup}}
	app.Update.MinReady = count/2 + 1
	return app
}

func clusterData(t *testing.T, m *virtual.Mesh) []topology.CopyData {
	t.Helper()
	st, err := m.Status(t.Context(), "kv")
	if err != nil {
		t.Fatal(err)
	}
	return st.Data
}

var advisedCommand = regexp.MustCompile(`: ganglion (.*)`)

// firstAdvice returns the first command that status prints, which must begin with verb.
func firstAdvice(t *testing.T, m *virtual.Mesh, verb string) string {
	t.Helper()
	got, _ := onMesh(t, m, "", "status", "--check=warning")
	match := advisedCommand.FindStringSubmatch(got.out + got.errs)
	if match == nil || !strings.HasPrefix(match[1], verb) {
		t.Fatalf("the first command is not %s:\n%s%s", verb, got.out, got.errs)
	}
	return match[1]
}

func TestSuggestedCommandReplacesALostClusterMember(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 4, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Found()
		m.Join(m.Host("h2"))
		m.Join(m.Host("h3"))
		m.AwaitVoters(time.Minute, 3)
		expect(t, m, 0, "", declared(t, clusterApp(3, nil), "1"), "apply -")

		m.Host("h3").Crash()
		virtual.Sleep(2 * time.Minute)
		firstAdvice(t, m, "add")
		m.Join(m.Host("h4"))
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "runs on h4 and is ready", "", firstAdvice(t, m, "remove")+" --yes")
		for host, want := range map[string]string{"h1": "first", "h2": "first", "h4": "replaced"} {
			if running := m.Host(host).Kernel().Running(); len(running) != 1 || running[0].Spec.Empty != want {
				t.Errorf("%s runs %+v, want one copy that is %s", host, running, want)
			}
		}

		data := clusterData(t, m)
		expect(t, m, 0, "more copies of kv than it can lose", "", "move kv/0 "+data[1].Host)
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "is ready", "", firstAdvice(t, m, "move"))
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "", "", "status --check=warning")
	})
}

func TestFailedReplacementStartsNoSecondEmptyMember(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := clusterApp(6, nil)
		expect(t, m, 0, "", declared(t, app, "1"), "apply -")
		m.Host("h3").Crash()
		virtual.Sleep(2 * time.Minute)
		expect(t, m, exitFailed, "stays down, because the replacement of kv/", "", "remove h3 --force --replace --yes")
	})
}

func TestClusterIsRestoredAsAWhole(t *testing.T) {
	withTarget(t, 3, nil, func(t *testing.T, m savedMesh) {
		expect(t, m.Mesh, 0, "", declared(t, clusterApp(3, &intent.Backup{To: "nas", Schedule: "@yearly", Files: true}), "1"), "apply -")
		fileOf := func(d topology.CopyData) string { return filepath.Join(m.Host(d.Host).CopyDir(d.Copy), "state/file") }
		write := func(content string) {
			for _, d := range clusterData(t, m.Mesh) {
				if err := errors.Join(os.MkdirAll(filepath.Dir(fileOf(d)), 0o755), os.WriteFile(fileOf(d), []byte(content), 0o600)); err != nil {
					t.Fatal(err)
				}
			}
		}
		write("saved")
		expect(t, m.Mesh, 0, "kv/2: backed up", "", "backup now kv")
		write("later")
		m.Host("h3").Crash()
		virtual.Sleep(2 * time.Minute)

		expect(t, m.Mesh, exitUsage, "the peers of kv/1 are ready", "", "backup restore kv/1")
		expect(t, m.Mesh, 0, "kv/2: has its data", "", "backup restore kv --yes")
		expect(t, m.Mesh, 0, "3/3", "", "status")
		for _, d := range clusterData(t, m.Mesh) {
			if got, err := os.ReadFile(fileOf(d)); string(got) != "saved" {
				t.Errorf("%s has %q, %v", d.Copy, got, err)
			}
		}
	})
}

// loadOfDump returns an agent that would load a dump into the running app kv, and cannot back that app up. loads counts the
// requests that are no dry run.
func loadOfDump(t *testing.T) (f *fakeAgent, loads *atomic.Int32) {
	f, loads = newFakeAgent(t), new(atomic.Int32)
	f.answer("POST /v1/apps/kv/backup", api.Errorf(api.CodeRejected, "no copy is selected"))
	f.mux.HandleFunc("POST /v1/apps/kv/recover", func(w http.ResponseWriter, r *http.Request) {
		var req api.RecoverRequest
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil || !req.DryRun {
			loads.Add(1)
		}
		wire.WriteJSON(w, http.StatusOK, api.RecoverResponse{Copy: "kv/0", To: "h1", Live: true, Backup: &api.Backup{ID: "0123abcd", Dump: true}})
	})
	return f, loads
}

func TestDumpIsNotLoadedOverDataThatIsNotSaved(t *testing.T) {
	for _, tc := range []struct {
		flags, answers, text string
		loads                int32
	}{
		{"", "y\nn\n", "Nothing keeps it", 0},
		{"", "y\ny\n", "Nothing keeps it", 1},
		{"--yes", "y\n", "add --lose-present-data", 0},
		{"--yes --lose-present-data", "", "is not saved: no copy is selected", 1},
	} {
		f, loads := loadOfDump(t)
		var out bytes.Buffer
		c := &cli{
			in: iotest.OneByteReader(strings.NewReader(tc.answers)), out: &out, errs: &out, interactive: true,
			env: func(string) (string, bool) { return "", false }, agent: f.inProcess(),
		}
		code := c.run(t.Context(), strings.Fields("backup restore kv --detach "+tc.flags))
		if loads.Load() != tc.loads || (code == 0) != (tc.loads == 1) || !strings.Contains(out.String(), tc.text) {
			t.Errorf("%+v: exit %d after %d loads:\n%s", tc, code, loads.Load(), &out)
		}
	}

	f, loads := loadOfDump(t)
	_, err := client.New(hidden.With(client.Config{}, f.inProcess())).Recover(t.Context(), "kv", api.RecoverRequest{Backup: &api.BackupChoice{}})
	if loads.Load() != 0 || !strings.Contains(errorText(err), "its present data cannot be saved") {
		t.Errorf("from Go: %v after %d loads", err, loads.Load())
	}
}

func TestQuorumRecoverySuggestsNoRestoreOverARunningCluster(t *testing.T) {
	var out bytes.Buffer
	printQuorumPlan(&out, api.QuorumPlan{Stranded: []api.StrandedCopy{
		{Copy: topology.CopyKey{App: "db"}, Backup: true, Elsewhere: true}, {Copy: topology.CopyKey{App: "files"}, Backup: true},
	}})
	if got := out.String(); strings.Contains(got, "restore db") ||
		!strings.Contains(got, "without the later writes, run afterwards: ganglion backup restore files/0") {
		t.Error(got)
	}
}
