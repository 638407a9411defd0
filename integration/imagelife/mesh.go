//go:build linux

package imagelife

import (
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
)

// All asks for the long form of the tests of images.
var All = flag.Bool("all-images", false, "run all nine container images, as make images does")

// Batches returns the groups of images to test. Each needs a mesh of its own, because their ports overlap.
func Batches() [][]string {
	if *All {
		return [][]string{images.Quick, images.Names[len(images.Quick):]}
	}
	return [][]string{images.Quick}
}

// Mesh is a mesh of two hosts without apps.
type Mesh struct {
	Leader Host // runs the commands and the registry, and gets copies only by moves
	Worker Host // runs the copies

	// Systemd is true if the worker has the systemd driver, and a new boot id after Boot.
	Systemd bool

	// Faults of the worker. UpgradeAgent replaces the binary and starts the agent.
	KillAgent, UpgradeAgent, Crash, Boot func()
}

// life is one run over a mesh.
type life struct {
	Mesh
	registry *images.Registry
	login    string // DOCKER_CONFIG on the leader
	apps     []*app
}

// Run takes the named images through all stages, side by side. A failed stage ends the test.
func Run(t *testing.T, m Mesh, names []string) {
	l := &life{Mesh: m, registry: images.StartRegistry(t, images.RegistryOptions{Netns: m.Leader.Netns})}
	config, err := os.ReadFile(filepath.Join(l.registry.DockerConfig, "config.json"))
	must(t, err)
	l.login = filepath.Dir(m.Leader.write(t, "login/config.json", config))
	for _, name := range names {
		l.apps = append(l.apps, &app{life: l, recipe: recipes[name], name: name})
	}
	l.ganglion(t, "drain", m.Leader.Name, "--yes")
	_, err = l.try(strings.NewReader(images.Password), "secret", "set", "password")
	must(t, err)

	stage(t, "refusals", l.refusals)
	stage(t, "start", l.each((*app).start))
	stage(t, "restart and update", l.each(func(a *app, t *testing.T) {
		a.reload(t)
		a.kill(t)
		a.restart(t)
		a.update(t)
	}, l.kinds()...))
	l.registry.Stop()
	stage(t, "roll back without the registry", l.each((*app).rollBack))
	stage(t, "upgrade the agent", l.upgrade)
	m.Crash()
	m.Boot()
	stage(t, "after a crash", l.each((*app).afterBoot))
	l.ganglion(t, "undrain", m.Leader.Name)
	stage(t, "move", l.each((*app).move))
	stage(t, "delete", l.deleteAll)
}

func stage(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	if !t.Run(name, test) {
		t.FailNow()
	}
}

// subtest runs beside the steps of the apps.
type subtest struct {
	app  string
	test func(*testing.T)
}

// each returns a test that runs a step for all apps at once. t.Parallel would take the few places
// that the tests of a package share.
func (l *life) each(step func(*app, *testing.T), more ...subtest) func(*testing.T) {
	for _, a := range l.apps {
		more = append(more, subtest{a.name, func(t *testing.T) { step(a, t) }})
	}
	return func(t *testing.T) {
		var all sync.WaitGroup
		for _, s := range more {
			all.Go(func() {
				t.Run(s.app, func(t *testing.T) {
					t.Cleanup(func() { l.explain(t, s.app) })
					s.test(t)
				})
			})
		}
		all.Wait()
	}
}

// explain logs the state of an app if the test has failed.
func (l *life) explain(t *testing.T, app string) {
	if !t.Failed() {
		return
	}
	for _, args := range [][]string{{"status", app}, {"why", app}, {"logs", "--tail", "20", app}} {
		out, _ := l.try(nil, args...)
		t.Logf("ganglion %s:\n%s", args[0], out)
	}
}

// try runs ganglion on the leader, with the login of the registry.
func (l *life) try(stdin io.Reader, args ...string) (string, error) {
	return l.Leader.run(stdin, slices.Concat([]string{"env", "DOCKER_CONFIG=" + l.login, "ganglion"}, args)...)
}

func (l *life) ganglion(t *testing.T, args ...string) string {
	t.Helper()
	out, err := l.try(nil, args...)
	must(t, err)
	return out
}

var pushReport = regexp.MustCompile(`(?m)^(layer \d+ of .*, (sent|already there)|.* were sent)\n`)

// refusals checks that apply refuses a wrong login, a missing tag and root with image_root=off,
// each in one line, and declares nothing.
func (l *life) refusals(t *testing.T) {
	ref := l.registry.Push(t, images.Archive(t, "static"), "team/refused:1")
	refused := func(login, image, want string) {
		t.Helper()
		text := fmt.Sprintf("app \"refused\" {\n run {\n image = %q\n user = \"0\"\n }\n}\n", image)
		out, err := l.Leader.run(strings.NewReader(text), "env", "DOCKER_CONFIG="+login, "ganglion", "apply", "-")
		out = pushReport.ReplaceAllString(out, "") // the leader checks the rights after the push
		if err == nil || strings.Count(out, "\n") != 1 || !strings.Contains(out, want) {
			t.Errorf("want a refusal in one line with %q, got %v:\n%s", want, err, out)
		}
	}
	wrong := fmt.Appendf(nil, `{"auths": {%q: {"username": %q, "password": "wrong"}}}`, l.registry.Addr, l.registry.User)
	refused(filepath.Dir(l.Leader.write(t, "wrong/config.json", wrong)), ref, "docker login "+l.registry.Addr)
	refused(l.login, ref+"-missing", "has no such image")
	l.ganglion(t, "mesh", "set", "image_root=off")
	refused(l.login, ref, "this mesh has image_root=off")
	l.ganglion(t, "mesh", "set", "image_root=on")
	if out := l.ganglion(t, "show"); strings.Contains(out, "refused") {
		t.Errorf("a refused app is declared:\n%s", out)
	}
}

// upgrade kills the worker's agent and starts another binary, which must adopt the same processes.
// Meanwhile PID 1 restarts the first two copies, if the driver is systemd.
func (l *life) upgrade(t *testing.T) {
	killed := func(a *app) bool { return l.Systemd && slices.Contains(l.apps[:2], a) }
	l.KillAgent()
	stage(t, "without an agent", l.each(func(a *app, t *testing.T) {
		if killed(a) {
			a.killProcess(t)
		}
		a.answer(t, keepsAll)
	}))
	l.UpgradeAgent()
	l.each(func(a *app, t *testing.T) {
		was := a.copy.Pid
		a.awaitAdopted(t)
		if killed(a) {
			a.locate(t, was)
		} else if a.locate(t, 0); a.copy.Pid != was {
			t.Fatalf("process %d was replaced by %d", was, a.copy.Pid)
		}
		a.enter(t)
		a.kill(t) // the new agent does not have the mounts of the old one
	})(t)
}

// deleteAll deletes the apps while the worker is off. Neither host may keep a trace of them.
func (l *life) deleteAll(t *testing.T) {
	if out, err := l.Worker.run(nil, "ganglion", "status", "--local"); err != nil || !localApp.MatchString(out) {
		t.Fatalf("the worker has no copy to delete: %v\n%s", err, out)
	}
	l.Crash()
	for _, a := range l.apps {
		l.ganglion(t, "delete", "--yes", "--detach", a.name)
	}
	l.Boot()
	for _, h := range []Host{l.Leader, l.Worker} {
		h.awaitNoCopies(t) // a host that boots starts its copies before it hears of the delete
		for _, a := range l.apps {
			h.awaitNoTrace(t, a.name)
		}
		h.awaitNoNamespace(t)
	}
}
