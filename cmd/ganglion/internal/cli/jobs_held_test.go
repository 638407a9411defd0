package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

const migratedJobs = `
variable "n" { default = 0 }
variable "migration" { default = "good" }
variable "schedule" { default = "@every 10s" }
locals {
  commands = { good = ["exit", "0"], bad = ["exit", "1"], slow = ["sleep"] }
}
app "migrate" {
  once = true
  run {
    command = local.commands[var.migration]
    env     = { N = var.n }
  }
  restart { limit = 0 }
}
app "cleanup" {
  schedule = var.schedule
  after    = ["migrate"]
  run {
    artifact = "./dist"
    command  = ["exit", "0"]
  }
  secret "key" { name = "key-${var.n}" }
}
`

// jobReleases applies releases of a migration and a scheduled job. Each has its own package and secret.
type jobReleases struct {
	t   *testing.T
	m   *virtual.Mesh
	dir string
}

func withJobReleases(t *testing.T, hosts int, test func(*testing.T, *virtual.Mesh, jobReleases)) {
	virtual.Run(t, virtual.Config{Hosts: hosts, Seed: 3, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		dir := t.TempDir()
		writeFile(t, filepath.Join(dir, "jobs.hcl"), migratedJobs)
		os.Mkdir(filepath.Join(dir, "dist"), 0o755)
		test(t, m, jobReleases{t, m, dir})
	})
}

// apply applies release n, and returns the version of its scheduled job.
func (r jobReleases) apply(n, code int, text, flags string) string {
	r.t.Helper()
	writeFile(r.t, filepath.Join(r.dir, "dist", "release"), fmt.Sprint(n))
	expect(r.t, r.m, 0, "", fmt.Sprint("value-", n), fmt.Sprint("secret set key-", n))
	expect(r.t, r.m, code, text, "", fmt.Sprintf("apply %s --var n=%d %s", r.dir, n, flags))
	return r.status().Version
}

func (r jobReleases) status() (st topology.AppStatus) {
	r.m.Await(time.Minute, "the status", func(ctx context.Context) (err error) {
		st, err = r.m.Status(ctx, "cleanup")
		return err
	})
	return st
}

// wantRuns waits for five due times, and checks that each has a run with this version, or that none has if it is "".
func (r jobReleases) wantRuns(when, version string) {
	r.t.Helper()
	runs := func() (versions []string) {
		for _, s := range r.m.History().Spans {
			if s.Copy.App == "cleanup" {
				versions = append(versions, s.Version)
			}
		}
		return versions
	}
	virtual.Sleep(time.Until(r.status().Next) + 5*time.Second) // halfway between two due times
	before, want := len(runs()), slices.Repeat([]string{version}, 5)
	if virtual.Sleep(50 * time.Second); version == "" {
		want = nil
	}
	if got := runs()[before:]; !slices.Equal(got, want) {
		r.t.Fatalf("%s: runs of %v, want %v\n%+v", when, got, want, r.status())
	}
}

func TestScheduledJobRunsItsFormerVersionWhileAMigrationHoldsIt(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	withJobReleases(t, 3, func(t *testing.T, m *virtual.Mesh, r jobReleases) {
		r.wantRuns("release 1", r.apply(1, 0, "", ""))
		r.apply(2, 0, "", "--var schedule=@yearly")
		former := r.apply(3, 0, "", "--var schedule=@yearly") // it has never run

		r.apply(4, 0, "", "--var migration=slow --detach")
		r.wantRuns("while the migration runs", former)
		if st := r.status(); st.AwaitedJob != "migrate" || st.State != topology.AppRolling {
			t.Errorf("while the migration runs: %+v", st)
		}

		for n := range state.MaxHistory + 1 { // the former version leaves the history
			r.apply(5+n, exitFailed, "held until it succeeds: cleanup", "--var migration=bad")
		}
		r.wantRuns("after failed migrations", former)
		expect(t, m, 0, "", "", "restart cleanup")
		if got, _ := onMesh(t, m, "", "status"); !strings.Contains(got.out+got.errs, "of cleanup is held by job migrate") {
			t.Errorf("status does not say that the job is held: %+v", got)
		}
		if st := r.status(); st.State != topology.AppHeld || !strings.Contains(st.Why, "runs use version "+former) {
			t.Errorf("after failed migrations: %+v", st)
		}

		leader := m.Leader()
		leader.Kill()
		virtual.Sleep(state.LeaderWindow)
		leader.Start()
		m.AwaitMembers(time.Minute, 3)
		r.wantRuns("under another leader", former)

		r.wantRuns("after a good migration", r.apply(30, 0, "", ""))
	})
}

func TestTheFormerVersionOfAHeldJobKeepsItsPackageAndSecret(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	withJobReleases(t, 1, func(t *testing.T, m *virtual.Mesh, r jobReleases) {
		former := r.apply(1, 0, "", "--var schedule=@yearly")
		r.apply(2, exitFailed, "held", "--var schedule=@yearly --var migration=bad")
		expect(t, m, exitFailed, "cleanup", "", "secret delete key-1 --yes")
		virtual.Sleep(2 * time.Hour) // a prune spares new packages
		expect(t, m, 0, "", "", "artifact prune --all --yes")
		r.apply(3, exitFailed, "held", "--var migration=bad")
		r.wantRuns("after a prune", former)
	})
}

func TestScheduledJobWithoutAFormerVersionWaitsForTheMigration(t *testing.T) {
	withJobReleases(t, 1, func(t *testing.T, m *virtual.Mesh, r jobReleases) {
		r.apply(1, exitFailed, "held until it succeeds: cleanup", "--var migration=bad")
		r.wantRuns("the first release", "")
		expect(t, m, exitFailed, "waits for job migrate", "", "restart cleanup")
		r.apply(2, exitFailed, "held until it succeeds: cleanup", "--var migration=bad") // a run of release 1 is waiting
		r.wantRuns("the second release", "")
		version := r.apply(3, 0, "", "")
		r.wantRuns("after a good migration", version)
		for _, s := range m.History().Spans {
			if s.Copy.App == "cleanup" && s.Version != version {
				t.Errorf("version %s ran, although its migration had failed", s.Version)
			}
		}
	})
}
