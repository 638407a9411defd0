package integration

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

var rebuildApps = flag.Int("rebuild-apps", 0, "turns on TestLargestMesh…, and says how many apps are recovered")

// ordinaryApp is a web app without copies. It lacks its variables.
const ordinaryApp = `app "web" {
  count = 0
  run { command = ["/usr/bin/web", "--listen", ":${port.http}"] }
  port "http" {}
  check "http" { path = "/healthz" }
  reflex "leak" {
    when = "app.mem_bytes > 2GiB"
    act  = [restart()]
  }
}`

// databaseWithBackup is the one app that runs. Its copy writes a row at its first start.
const databaseWithBackup = `app "db" {
  run { command = ["sh", "-c", "cd $STATE_DIR; [ -e row ] || echo row of $$ >row; exec sleep 100000"] }
  update { healthy_for = "100ms" }
  volume "data" {
    ` + lostBackup + `
  }
}`

// TestLargestMeshIsRebuiltFromItsBackup logs the time and the memory of each step from a snapshot to the recovered mesh.
func TestLargestMeshIsRebuiltFromItsBackup(t *testing.T) {
	if *rebuildApps == 0 {
		t.Skip("takes minutes: make rebuild runs it")
	}
	repository := restictest.Quick(t)
	lost := rig.New(t, 1)
	lost.Start()
	h := lost.Hosts[0]
	measureCommand(t, h, "snapshot", "restore", "--new-mesh", "--yes", h.File("mesh.snap", snapshotWithVersions(t, *rebuildApps-1, 32)))
	if out, err := setSecret(t, h, "restic-password", restictest.Password); err != nil {
		t.Fatal(out, err)
	}
	h.Must("apply", "--timeout", "20m", h.File("db.hcl", fmt.Sprintf(lostTarget, repository)+databaseWithBackup))
	row := h.Must("exec", "db", "--", "sh", "-c", "cat $STATE_DIR/row")
	h.Must("backup", "now", "db")
	measureCommand(t, h, "backup", "mesh")
	history := h.Must("history", "web-0", "-o", "json")
	h.Crash()

	h = rig.New(t, 1).Hosts[0]
	h.StartAgent()
	measureCommand(t, h, "recover", "--yes", "--from", repository, "--password-file", h.File("password", restictest.Password))
	h.Must("start", "db", "--timeout", "20m") // only waits
	awaitOutput(t, h, row, "exec", "db", "--", "sh", "-c", "cat $STATE_DIR/row")
	versions := regexp.MustCompile(`"version": *"\w+"`)
	want, got := versions.FindAllString(history, -1), versions.FindAllString(h.Must("history", "web-0", "-o", "json"), -1)
	if len(want) != state.MaxHistory || !slices.Equal(got, want) {
		t.Errorf("web-0 has the versions %s, and had %s", got, want)
	}

	if n := strings.Count("\n"+measureCommand(t, h, "show"), "\napp "); n != *rebuildApps {
		t.Errorf("show prints %d apps, want %d", n, *rebuildApps)
	}
	saved, err := state.ReadBackup(strings.NewReader(measureCommand(t, h, "snapshot", "save", "-")))
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range saved.State.Apps() {
		if a.Spec.Name != "db" && len(a.Versions) != state.MaxHistory {
			t.Fatalf("%s has %d versions", a.Spec.Name, len(a.Versions))
		}
	}
}

func TestLargestMeshRefusesToGrowAndIsRestored(t *testing.T) {
	if *rebuildApps == 0 {
		t.Skip("takes minutes: make rebuild runs it")
	}
	const valueBytes = 16_000
	const appBytes = (state.MaxHistory + 1) * (variablesOfApp*valueBytes + 2000)
	r := rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]
	h.Must("snapshot", "restore", "--new-mesh", "--yes", h.File("mesh.snap", snapshotWithVersions(t, state.MaxDeclaredBytes/appBytes, valueBytes)))

	large := h.Must("show", "web-0")
	for i := 0; ; i++ {
		file := h.File("more.hcl", strings.Replace(large, "web-0", fmt.Sprint("more-", i), 1))
		_, errs, code := h.CLI("apply", "--detach", file)
		if strings.Contains(errs, "the limit is 256 MiB") && i > 0 {
			if _, errs, _ := h.CLI("plan", file); !strings.Contains(errs, "the limit is 256 MiB") {
				t.Errorf("plan accepts what apply refuses: %s", errs)
			}
			break
		} else if code != 0 || i > 30 {
			t.Fatalf("apply %d: exit %d: %s", i, code, errs)
		}
	}

	file := h.File("full.snap", "")
	h.Must("snapshot", "save", file)
	h.Must("delete", "web-0", "--yes")
	measureCommand(t, h, "snapshot", "restore", "--yes", file)
	if h.Must("show", "web-0") != large {
		t.Error("web-0 has changed")
	}
}

const variablesOfApp = 15

// snapshotWithVersions returns the snapshot of a mesh whose apps have a full history. valueBytes is the size of a variable.
func snapshotWithVersions(t *testing.T, count, valueBytes int) string {
	in, err := hcl.Parse("web.hcl", []byte(ordinaryApp))
	if err != nil {
		t.Fatal(err)
	}
	st, spec := statetest.NewWorld(t).State, in.Normalize().Apps[0]
	for version := range state.MaxHistory {
		put := state.PutIntents{Versions: map[string]string{}}
		for i := range count {
			spec.Name, spec.Run.Env = fmt.Sprint("web-", i), map[string]string{}
			for n := range variablesOfApp {
				spec.Run.Env[fmt.Sprint("WEB_SETTING_", n)] = fmt.Sprintf("%0*d", valueBytes, (i*variablesOfApp+n)*state.MaxHistory+version)
			}
			put.Intents.Apps = append(put.Intents.Apps, spec)
			put.Versions[spec.Name] = fmt.Sprintf("%012d", version) // hashing would take most of the time
		}
		var result state.Result
		if st, result = st.Apply(st.Revision()+1, state.Command{PutIntents: &put}); result.Err != nil {
			t.Fatal(result.Err)
		}
	}

	var file bytes.Buffer
	if err := (state.Backup{State: st, Saved: time.Now()}).Write(&file); err != nil {
		t.Fatal(err)
	}
	t.Logf("the snapshot has %d MiB", file.Len()>>20)
	return file.String()
}

// measureCommand runs a command, and returns its output. It logs what the command, with its children, and the agent have used.
func measureCommand(t *testing.T, h *rig.Host, args ...string) string {
	t.Helper()
	// A new process inherits the peak memory of its parent, so reset that of the test.
	debug.FreeOSMemory()
	if err := os.WriteFile("/proc/self/clear_refs", []byte("5"), 0); err != nil {
		t.Fatal(err)
	}

	var errs strings.Builder
	cmd := commandOn(t.Context(), h, append([]string{h.Binary}, args...)...)
	cmd.Stderr = &errs
	cpuBefore, _ := usageOfProcess(t, h.Pid())
	began := time.Now()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("ganglion %s: %v\n%s", strings.Join(args, " "), err, errs.String())
	}

	cpuAfter, agentKiB := usageOfProcess(t, h.Pid())
	used := cmd.ProcessState
	t.Logf("%s: %.1f s; command: %.1f s CPU, peak %d MiB; agent: %.1f s CPU, peak since its start %d MiB",
		strings.Join(args[:min(len(args), 2)], " "), time.Since(began).Seconds(), (used.UserTime() + used.SystemTime()).Seconds(),
		used.SysUsage().(*syscall.Rusage).Maxrss>>10, (cpuAfter - cpuBefore).Seconds(), agentKiB>>10)
	return string(out)
}

// usageOfProcess returns the CPU time of a process, with that of its ended threads and children, and its peak resident memory.
func usageOfProcess(t *testing.T, pid int) (cpu time.Duration, peakKiB int) {
	stat, errStat := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	status, errStatus := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err := errors.Join(errStat, errStatus); err != nil {
		t.Fatal(err)
	}
	for _, field := range strings.Fields(string(stat))[13:17] { // utime, stime, cutime and cstime
		ticks, _ := strconv.Atoi(field)
		cpu += time.Duration(ticks) * 10 * time.Millisecond
	}
	peakKiB, _ = strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))
	return cpu, peakKiB
}
