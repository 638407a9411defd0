//go:build linux

package nspawn

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

var daemons = flag.Bool("daemons", false, "run the daemons of the cookbook, with both drivers")

const cookbook = "../../examples/cookbook"

// TestCookbook checks that each file of the cookbook is valid, and has a recipe and a row in the
// docs. With -daemons, as in make daemons, it also runs each daemon with both drivers.
func TestCookbook(t *testing.T) {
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
	if !*daemons {
		return
	}
	for _, driver := range []string{"systemd", "process"} {
		t.Run(driver, func(t *testing.T) {
			h := Boot(t, Options{Packages: cookbookPackages})
			if err := os.CopyFS(h.Path("/opt/cookbook"), os.DirFS(cookbook)); err != nil {
				t.Fatal(err)
			}
			h.MustRun(t, "chmod", "-R", "a+rX", "/opt/cookbook")
			startMeshOn(t, h, "--driver", driver, "--services", "kernel")
			for _, r := range recipes {
				t.Run(r.app, func(t *testing.T) {
					t.Parallel()
					daemon{agent{Host: h, t: t}, r}.test()
				})
			}
		})
	}
}

// daemon is a recipe on a host.
type daemon struct {
	agent
	recipe
}

// test takes the daemon through its life: start, reload, update, stop and another start.
func (d daemon) test() {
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
}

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
	load := d.Command(d.t.Context(), d.shell(`until [ -e `+done+` ]; do `+d.answer+`; printf .; done`)...)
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
