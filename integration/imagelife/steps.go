//go:build linux

package imagelife

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
)

// start applies the app. The copy must answer, log, admit exec, and have its mounts to itself.
func (a *app) start(t *testing.T) {
	a.declare(t, "")
	a.apply(t)
}

func (a *app) apply(t *testing.T) {
	a.ganglion(t, "apply", a.file)
	a.digest = a.declaredDigest(t)
	a.locate(t, 0)
	a.answer(t, keepsAll)
	a.awaitLog(t, a.started)
	a.enter(t)
	// This also proves that awaitNoTrace looks in the right places.
	dirs, tables := a.host().traces(a.name)
	if len(dirs) == 0 || len(tables) == 0 {
		t.Fatalf("a running copy has the scratch directories %v, and mounts in %v", dirs, tables)
	}
	for _, pid := range []int{1, a.host().AgentPid()} {
		if strings.Contains(strings.Join(tables, " "), fmt.Sprintf("/proc/%d/mountinfo", pid)) {
			t.Errorf("process %d of the host sees the mounts of the copy", pid)
		}
	}
}

// enter checks that exec runs a command among the files of the copy's first process.
func (a *app) enter(t *testing.T) {
	t.Helper()
	if a.fixture() != "static" {
		mark := "/tmp/" + rand.Text()
		a.ganglion(t, "exec", a.name, "--", "touch", mark)
		_, err := os.Stat(a.proc("root" + mark))
		must(t, err)
		return
	}
	var got images.Answer // the image has no shell
	out := a.ganglion(t, "exec", a.name, "--", "/server", "-probe")
	if err := json.Unmarshal([]byte(out), &got); err != nil || got.UID != a.uid || got.Hits <= a.hits {
		t.Fatalf("exec after %d hits: %v: %s", a.hits, err, out)
	}
}

// reload changes a secret. The same process must get SIGHUP, and see the new file.
func (a *app) reload(t *testing.T) {
	if a.reloaded == "" {
		return
	}
	was, value := a.copy.Pid, rand.Text()
	_, err := a.try(strings.NewReader(value), "secret", "set", "--yes", a.name)
	must(t, err)
	a.awaitLog(t, a.reloaded)
	if a.locate(t, 0); a.copy.Pid != was {
		t.Fatalf("the reload replaced process %d by %d", was, a.copy.Pid)
	}
	contains(t, a.ganglion(t, "exec", a.name, "--", "sh", "-c", "cat $CREDENTIALS_DIRECTORY/"+a.name), value)
	a.answer(t, keepsAll)
}

// kill kills the copy, which must come back with all its files.
func (a *app) kill(t *testing.T) {
	a.killProcess(t)
	a.locate(t, a.copy.Pid)
	a.answer(t, keepsAll)
}

// restart checks that the image's signal ends the copy, and that restart keeps all files, as do stop and start.
func (a *app) restart(t *testing.T) {
	a.ganglion(t, "restart", a.name)
	a.locate(t, a.copy.Pid)
	a.answer(t, keepsAll)
	a.ganglion(t, "stop", a.name)
	a.ganglion(t, "start", a.name)
	a.locate(t, a.copy.Pid)
	a.answer(t, keepsAll)
	a.awaitLog(t, a.stopped)
	a.await(t, func(out string) error {
		if out == "" {
			return fmt.Errorf("no stop of %s is recorded", a.name)
		}
		if strings.Contains(out, `"killed":true`) {
			t.Fatalf("a copy ignored its signal until the end of the grace:\n%s", out)
		}
		return nil
	}, "events", "-o", "json", "--since", "1h", "app."+a.name+".*.stopped")
}

// update gives the image's name to a version with one more layer.
func (a *app) update(t *testing.T) {
	a.version = "2 of " + a.name // no other app has this layer
	name, pushed := a.publish(t, images.Variant(t, a.fixture(), map[string][]byte{"/version": []byte(a.version)}))
	planned, _ := a.try(nil, "plan", "--pull", a.name, a.file) // exits 2 for a change
	applied := a.ganglion(t, "apply", "--pull", a.name, a.file)
	was := a.digest
	a.digest = a.declaredDigest(t)
	for _, out := range []string{planned, applied} {
		contains(t, out, name+" is now "+a.digest+", was "+was)
	}
	if !smallPush.MatchString(pushed + applied) {
		t.Errorf("want only the new layer sent:\n%s%s", pushed, applied)
	}
	a.locate(t, a.copy.Pid)
	a.answer(t, keepsVolumes)
}

// rollBack checks that apply keeps the image, and that rollback returns to the one before.
func (a *app) rollBack(t *testing.T) {
	was := a.copy.Pid
	if out, err := a.try(nil, "apply", a.file); (err != nil) != (a.source == fromRegistry) {
		t.Errorf("apply without the registry: %v:\n%s", err, out)
	} else if err != nil {
		contains(t, out+err.Error(), "cannot be reached", "add --pull missing")
		a.ganglion(t, "apply", "--pull", "missing", a.file)
	}
	if a.locate(t, 0); a.copy.Pid != was || a.declaredDigest(t) != a.digest {
		t.Fatal("apply changed the app, though its image is the same")
	}
	a.goBack(t)
}

func (a *app) goBack(t *testing.T) {
	a.ganglion(t, "rollback", "--accept", "secret-change", a.name) // reload may have changed the secret since
	a.version = ""
	a.locate(t, a.copy.Pid)
	a.answer(t, keepsVolumes)
}

// afterBoot checks that the copy returns with all its files.
func (a *app) afterBoot(t *testing.T) {
	a.answer(t, keepsAll)
	a.awaitAdopted(t)
}

// move moves the copy to the leader. A database and a copy without root then move back, so that
// each host has sent and received data, and has copies to delete.
func (a *app) move(t *testing.T) {
	owners := strings.Contains(a.blocks, ownersVolume)
	if owners {
		a.ganglion(t, "exec", a.name, "--", "install", "-D", "-o", "123", "-g", "456", "-m", "640", "/dev/null", "/owners/dir/file")
	}
	targets := []Host{a.Leader}
	if a.volume && a.source != fromPush {
		targets = append(targets, a.Worker)
	}
	for _, to := range targets {
		from := a.host()
		a.ganglion(t, "move", "--yes", a.name, to.Name)
		if a.locate(t, 0); a.copy.Host != to.Name {
			t.Fatalf("the copy is on %s after its move to %s", a.copy.Host, to.Name)
		}
		a.answer(t, keepsVolumes)
		a.enter(t)
		if owners {
			contains(t, a.ganglion(t, "exec", a.name, "--", "stat", "-c", "%u:%g %a", "/owners/dir", "/owners/dir/file"), "0:0 755\n123:456 640\n")
		}
		from.awaitNoTrace(t, a.name)
	}
}

// kinds returns tests of a job, a singleton and a blue-green app. Each ends with a delete.
func (l *life) kinds() []subtest {
	kind := func(name string, r recipe, test func(*app, *testing.T)) subtest {
		r.uid, r.port = 65534, "http"
		a := &app{life: l, recipe: r, name: name, image: "static"}
		return subtest{name, func(t *testing.T) {
			test(a, t)
			l.ganglion(t, "delete", "--yes", name)
			l.Worker.awaitNoTrace(t, name)
		}}
	}
	server := tcpCheck + freePort
	return []subtest{
		kind("job", recipe{run: `args = ["-probe"]`, blocks: "once = true"}, func(a *app, t *testing.T) {
			a.declare(t, "")
			a.ganglion(t, "apply", a.file) // fails unless the job succeeds
			a.awaitLog(t, `"uid":65534`)
		}),
		kind("singleton", recipe{volume: true, run: freePortEnv, blocks: server + "singleton = true"}, func(a *app, t *testing.T) {
			a.start(t)
			a.kill(t)
			a.update(t)
		}),
		kind("blue-green", recipe{run: freePortEnv, blocks: server}, func(a *app, t *testing.T) {
			a.declare(t, `strategy = "blue-green"`)
			a.apply(t)
			was := a.copy.ID
			if a.update(t); a.copy.ID == was {
				t.Errorf("%s was updated in place", was)
			}
			a.goBack(t)
		}),
	}
}
