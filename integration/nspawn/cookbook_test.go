//go:build linux

package nspawn

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var daemons = flag.Bool("daemons", false, "run the slow daemons of the cookbook too")

const cookbook = "../../examples/cookbook"

// TestEachCookbookFileIsValidAndHasATestCaseAndADocsRow checks that each file of the cookbook is valid, and has a recipe and a row in the
// docs.
func TestEachCookbookFileIsValidAndHasATestCaseAndADocsRow(t *testing.T) {
	files, _ := filepath.Glob(cookbook + "/*.hcl")
	page, err := os.ReadFile("../../docs/cookbook.md")
	if err != nil || len(files) != len(recipes) {
		t.Fatalf("%d files and %d recipes: %v", len(files), len(recipes), err)
	}
	for _, r := range recipes {
		in, err := hcl.ParsePath(filepath.Join(cookbook, r.app+".hcl"))
		if err != nil || len(in.Apps) != 1 || in.Apps[0].Name != r.app {
			t.Errorf("%s.hcl must declare the app %s alone: %v", r.app, r.app, err)
		}
		if !strings.Contains(string(page), "| ["+r.app+"](../examples/cookbook/"+r.app+".hcl) |") {
			t.Errorf("docs/cookbook.md has no row for %s", r.app)
		}
	}
}

// chosenRecipes returns the recipes to test, and the Debian packages that they need.
func chosenRecipes() (chosen []recipe, packages []string) {
	chosen = slices.DeleteFunc(slices.Clone(recipes), func(r recipe) bool { return r.slow && !*daemons })
	packages = []string{"curl"}
	for _, r := range chosen {
		packages = append(packages, strings.Fields(r.packages)...)
	}
	slices.Sort(packages)
	return chosen, slices.Compact(packages)
}

// TestCookbook runs each daemon with both drivers, below the agent's packaged unit. The slow ones
// run only with -daemons, as in make daemons.
func TestCookbook(t *testing.T) {
	chosen, packages := chosenRecipes()
	for _, driver := range []string{"systemd", "process"} {
		t.Run(driver, func(t *testing.T) {
			if !*daemons { // the slow ones need both cores
				t.Parallel()
			}
			h := Boot(t, Options{Packages: packages})
			if err := os.CopyFS(h.Path("/opt/cookbook"), os.DirFS(cookbook)); err != nil {
				t.Fatal(err)
			}
			h.MustRun(t, "chmod", "-R", "a+rX", "/opt/cookbook")
			startPackagedAgent(t, h, "--driver", driver, "--services", "kernel")
			var all sync.WaitGroup
			turns := make(chan struct{}, daemonsAtOnce)
			for _, r := range chosen {
				all.Go(func() {
					turns <- struct{}{}
					defer func() { <-turns }()
					t.Run(r.app, func(t *testing.T) { daemon{agent{Host: h, t: t}, r}.test() })
				})
			}
			all.Wait()
		})
	}
}

// daemonsAtOnce is more than the cores, because the tests mostly wait.
const daemonsAtOnce = 8

// startPackagedAgent makes a host a mesh whose agent has the sandbox of the packaged unit.
func startPackagedAgent(t *testing.T, h *Host, flags ...string) {
	a := newAgent(t, h, flags)
	unit, err := os.ReadFile("../../packaging/systemd/ganglion.service")
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Replace(string(unit), "ganglion agent\n", "ganglion agent --init --advertise 127.0.0.1 "+strings.Join(flags, " ")+"\n", 1)
	if err := os.WriteFile(h.Path("/etc/systemd/system/ganglion.service"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	a.must("systemctl", "start", "ganglion.service")
	a.awaitMesh()
}

// installConda copies the program of a conda-forge package to the host.
func (d daemon) installConda() {
	if _, err := exec.LookPath("micromamba"); err != nil {
		d.t.Skipf("needs micromamba, to install %s of conda-forge", d.conda)
	}
	dir := filepath.Join(tiertest.Cache(), "conda-"+d.conda)
	program := filepath.Join(dir, "bin", d.app)
	if _, err := os.Stat(program); err != nil {
		if err := command("micromamba", "create", "--yes", "--no-deps", "--prefix", dir, "--channel", "conda-forge", d.conda); err != nil {
			d.t.Fatal(err)
		}
	}
	d.CopyIn(d.t, program, "/usr/local/bin/"+d.app, 0o755)
}

// daemon is a recipe on a host.
type daemon struct {
	agent
	recipe
}

// test takes the daemon through its life: start, reload, update, stop and another start.
func (d daemon) test() {
	if d.conda != "" {
		d.installConda()
	}
	d.t.Cleanup(func() {
		if d.t.Failed() {
			out, err := d.try("sh", "-c", "ganglion status $0; ganglion logs --tail 30 $0 2>&1", d.app)
			d.t.Logf("%s\n%v", out, err)
		}
		d.ganglion("delete", "--yes", d.app)
	})
	file := "/opt/cookbook/" + d.app + ".hcl"
	d.until(d.setup)
	d.ganglion("apply", file)
	d.until(d.answer)
	d.reloadCopies()
	d.until(d.write)
	if d.rotate != "" {
		d.until(d.rotate)
		d.until(d.answer)
	}

	// Another check makes another version.
	d.must("sed", "-i", `$s/^}/check "process" {}\n}/`, file)
	if d.seamless {
		d.underLoad(func() { d.ganglion("apply", file) })
	} else {
		d.ganglion("apply", file)
	}
	d.ganglion("stop", d.app)
	d.checkStops()

	d.ganglion("start", d.app)
	d.until(d.answer)
	d.until(d.read)
	if d.dump != "" {
		d.restoreDump(file)
	}
}

// restoreDump gives the daemon its dump of the cookbook, and restores a backup.
func (d daemon) restoreDump(file string) {
	repository := "/srv/restic-" + d.app
	declared, err := os.ReadFile(d.Path(file))
	if err := errors.Join(err, os.CopyFS(d.Path(repository), os.DirFS(restictest.Quick(d.t)))); err != nil {
		d.t.Fatal(err)
	}
	restic, _ := exec.LookPath("restic")
	d.CopyIn(d.t, restic, repository+".program", 0o755)
	d.must("sh", "-ec", `printf %s "$1" >$0.sh; chmod +x $0.sh; mv $0.sh /usr/local/bin/restic`, repository, restictest.Prompt(repository+".program"))
	d.must("sh", "-c", `printf %s "$0" | ganglion secret set $1`, restictest.Password, "restic-"+d.app)
	text := strings.Replace(string(declared), `volume "data" {}`, fmt.Sprintf(dumpedVolume, d.app, restictest.CookbookDump(d.t, d.dump)), 1)
	if err := os.WriteFile(d.Path(file), fmt.Appendf([]byte(text), dumpTarget, d.app, repository), 0o644); err != nil {
		d.t.Fatal(err)
	}
	d.ganglion("apply", file)
	d.ganglion("backup", "now", d.app)
	if out := d.must("ganglion", "backup", "verify", d.app); !strings.Contains(out, "has passed its checks") {
		d.t.Errorf("the proof has not started the daemon: %s", out)
	}
	d.ganglion("backup", "restore", d.app, "--yes")
	d.must(d.shell(d.read)...)
	d.until(d.answer)
}

const (
	dumpedVolume = "volume \"data\" {\nbackup {\nto = %q\n%s\n}\n}"
	dumpTarget   = "backup_target %q {\nrepository = %q\npassword = \"restic-%[1]s\"\n}\n"
)

// ganglion runs a command that waits for the daemon, which may be slow to start.
func (d daemon) ganglion(args ...string) {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	if out, err := d.Run(ctx, append([]string{"ganglion"}, args...)...); err != nil {
		d.t.Fatalf("%v\n%s", err, out)
	}
}

// shell returns the command that runs a script of the recipe.
func (d daemon) shell(script string, env ...string) []string {
	return slices.Concat([]string{"env", "HOST=" + d.app + ".main.internal"}, env, []string{"sh", "-ec", script})
}

// until repeats a script until it succeeds.
func (d daemon) until(script string, env ...string) {
	d.t.Helper()
	d.await(d.app, func() error {
		_, err := d.try(d.shell(script, env...)...)
		return err
	})
}

// reloadCopies reloads each copy. checkStops notices a copy that exits instead.
func (d daemon) reloadCopies() {
	if d.reload == "" {
		return
	}
	st, err := d.status(d.app)
	if err != nil || len(st.Copies) == 0 {
		d.t.Fatalf("status %+v: %v", st, err)
	}
	for _, c := range st.Copies {
		if c.Pid <= 0 {
			d.t.Fatalf("%s does not run", c.ID)
		}
		env := []string{"COPY=" + c.ID, "PID=" + strconv.Itoa(c.Pid), "LOG=/tmp/" + d.app + ".log"}
		d.must(d.shell(d.reload, env...)...)
		d.until(`ganglion logs $COPY >$LOG 2>&1; `+d.reloaded, env...)
	}
	d.until(d.answer)
}

// underLoad sends requests, one after the other, for as long as do takes. None may fail.
func (d daemon) underLoad(do func()) {
	done := "/tmp/" + d.app + ".done"
	pace := "sleep 0.1" // other tests need the cores too
	if *daemons {
		pace = ":"
	}
	load := d.Command(d.t.Context(), d.shell(`until [ -e `+done+` ]; do `+d.answer+`; printf .; `+pace+`; done`)...)
	var answers, errs strings.Builder
	load.Stdout, load.Stderr = &answers, &errs
	if err := load.Start(); err != nil {
		d.t.Fatal(err)
	}
	defer func() {
		d.must("touch", done)
		if err := load.Wait(); err != nil || answers.Len() == 0 {
			d.t.Errorf("request %d of the update failed: %v: %s", answers.Len()+1, err, &errs)
		}
		d.t.Logf("%d requests during the update", answers.Len())
	}()
	do()
}

// checkStops checks that each copy was stopped twice, by the update and by stop, and ended
// within its grace. No copy may have exited by itself.
func (d daemon) checkStops() {
	var stops []string
	d.await("the events of the stops", func() error {
		stops = d.told("app."+d.app+".>", "stopped")
		if starts := d.told("app."+d.app+".>", "started"); len(stops) < 2 || len(stops) != len(starts) {
			return fmt.Errorf("starts %v, stops %v", starts, stops)
		}
		return nil
	})
	if slices.ContainsFunc(stops, func(data string) bool { return strings.Contains(data, `"killed":true`) }) {
		d.t.Errorf("a copy had to be killed: %v", stops)
	}
	if exits := d.told("app."+d.app+".>", "exited"); len(exits) > 0 {
		d.t.Errorf("a copy exited by itself: %v", exits)
	}
}
