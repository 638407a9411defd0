package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo/debuginfotest"
)

// TestDebugArchiveIsWrittenWithoutALeader: two of three voters are off. The archive has the other hosts, and names
// the two. No CPU profile is taken, because it would stop virtual time.
func TestDebugArchiveIsWrittenWithoutALeader(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	dir := t.TempDir()
	file := filepath.Join(dir, "report.tar.gz")
	debug := "debug --cpu 0 --file " + file
	virtual.Run(t, virtual.Config{Hosts: 5, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(virtual.App("web", 5))
		m.AwaitReady(time.Minute, "web", 5)
		expect(t, m, 0, "5 of 5 hosts", "", debug)
		if got := decoded[debugResult](t, m, debug+" -o json h4 h2"); !slices.Equal(got.Collected, []string{"h2", "h4"}) || len(got.Missing) > 0 {
			t.Errorf("two hosts: %+v", got)
		}
		var small bytes.Buffer
		index, err := client.New(hidden.With(client.Config{}, m.Hosts[0].Client)).Debug(t.Context(), &small, client.DebugOptions{MaxBytes: 1})
		if err != nil || len(index.Missing) != 5 || !strings.Contains(index.Missing[4].Why, "size limit") {
			t.Errorf("an archive without room: %+v, %v", index, err)
		}

		voters := m.AwaitVoters(time.Minute, 3)
		m.Host(voters[0]).Crash()
		m.Host(voters[1]).Crash()
		got, took := onMesh(t, m, "", strings.Fields(debug)...)
		if got.code != 0 || !strings.Contains(got.out, "3 of 5 hosts") ||
			!strings.Contains(got.errs, "warning: "+voters[1]+" is missing: ") || took > 16*time.Second {
			t.Errorf("after %v: %+v", took, got)
		}
		if got, took := onMesh(t, m, "", strings.Fields(debug+" --timeout 1s")...); got.code != 0 || took > 2*time.Second {
			t.Errorf("after %v: %+v", took, got)
		}
		expect(t, m, 1, `find host "h9"`, "", debug+" h9") // and the file stays

		archive, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		files := debuginfotest.Unpack(t, archive)
		if !strings.Contains(files["hosts/"+voters[2]+"/state.json"], `"web"`) || !strings.Contains(files["index.json"], `"host": "`+voters[0]+`"`) {
			t.Errorf("the state of the last voter or a lost host is missing: %s", files["index.json"])
		}
		for _, h := range m.Up() {
			if text := files["hosts/"+h.Name+"/host.json"]; !strings.Contains(text, `"host": "`+h.Name+`"`) {
				t.Errorf("%s: %q", h.Name, text)
			}
		}
	})
	entries, _ := os.ReadDir(dir)
	if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 || len(entries) != 1 {
		t.Errorf("%v, %v beside %v", info, err, entries)
	}
}
