//go:build linux

package install

import (
	"context"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var enduranceTrial = flag.Duration("endurance", 0, "run TestHoursOfDeploysAndFaultsLeakNoResourcesAndLoseNoWrites for so long")

const (
	// judgedRun is the shortest run with a verdict: packages pile up for an hour by design.
	judgedRun     = 2 * time.Hour
	shortestRound = 5 * time.Minute
	stepPatience  = 10 * time.Minute // restic may get no CPU for five

	enduranceDir    = "/root/endurance"
	enduranceConfig = `allow_host_blocks = true
artifact_cache = "1MiB"
`
	// enduringShop adds a backup, and spares a busy machine.
	enduringShop = `s/every = "5s"/every = "30s"/
s/every *= "[12]s"/every = "4s"\ntimeout = "4s"/
/live *= false/a grace = "1m"
/mirror {/a backup {\nto = "offsite"\nschedule = "@every 10m"\nkeep { last = 3 }\n}`
)

// endurance is the shop with all other features beside it. Only the agent of the last host is ever
// restarted, and the first host leads at each sample.
type endurance struct {
	*shop
	random *rand.Rand
	hook   *virtual.Webhook
	visits *visitors
	roots  *x509.CertPool
	begun  time.Time
	round  int

	samples    map[*host][]usage
	goroutines map[*host][]goroutineCounts
}

// TestHoursOfDeploysAndFaultsLeakNoResourcesAndLoseNoWrites takes one mesh through rounds of deploys and faults. What its hosts use must level
// off, and no confirmed order may be lost. SIGINT or SIGTERM ends the run after the present step.
func TestHoursOfDeploysAndFaultsLeakNoResourcesAndLoseNoWrites(t *testing.T) {
	if *enduranceTrial == 0 {
		t.Skip("takes hours: make endurance runs it")
	}
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	e := openEndurance(t)
	agents := func() [2]int { return [2]int{e.hosts[0].agent(), e.hosts[1].agent()} }
	before := agents()
	for end := e.begun.Add(*enduranceTrial); ctx.Err() == nil && time.Now().Before(end); {
		next := time.Now().Add(shortestRound)
		e.playRound(ctx)
		sleep.For(ctx, min(time.Until(next), time.Until(end)))
	}
	if ctx.Err() != nil {
		t.Error("the run was interrupted")
	}
	if *enduranceTrial < judgedRun {
		t.Logf("the samples of a run below %v get no verdict", judgedRun)
	} else {
		e.judgeSamples()
	}
	e.visits.stop()
	e.visits.judgeOrders()
	if after := agents(); after != before {
		t.Errorf("the agents that were never to restart had the pids %v, and have %v", before, after)
	}
}

func openEndurance(t *testing.T) *endurance {
	seed, opt := tiertest.Seeds(t, 1)[0], shopHost
	t.Logf("SEED=%d, pid %d", seed, os.Getpid())
	opt.Shared = map[string]string{"/mnt/backups": restictest.Quick(t)}

	e := &endurance{shop: &shop{T: t, opt: opt, config: enduranceConfig}, random: rand.New(rand.NewPCG(seed, 0))}
	e.samples, e.goroutines = map[*host][]usage{}, map[*host][]goroutineCounts{}
	program := tiertest.Program(t, "integration/install/testdata/tide")

	e.form()
	for _, h := range e.hosts {
		if err := os.CopyFS(h.Path(enduranceDir), os.DirFS("testdata/endurance")); err != nil {
			t.Fatal(err)
		}
	}
	e.admin.CopyIn(t, program, enduranceDir+"/tide", 0o755)

	e.edit("shop.hcl", routedShop)
	e.edit("shop.hcl", enduringShop)
	e.hook = e.webhook()

	err := e.script("echo " + restictest.Password + ` | ganglion secret set restic-password
		ganglion secret generate db-password
		ganglion apply hosts.hcl --set hosts --timeout 5m
		cp beside.hcl $SHOP
		ganglion apply $SHOP
		ganglion apply --live ./tide`)
	if err := errors.Join(err, e.newImage()); err != nil {
		t.Fatal(err)
	}

	e.startTraffic()
	e.begun = time.Now()
	return e
}

// playRound takes each step once, the changes and faults in a random order. It goes on after a failure.
func (e *endurance) playRound(ctx context.Context) {
	e.round++
	steps := e.steps()
	e.random.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	for _, step := range slices.Concat([]enduranceStep{{"many writes", e.manyWrites}}, steps, []enduranceStep{
		{"followers", e.startFollowers()},
		{"first host leads", e.electFirst},
		{"clear kept data", e.scripted("for app in db guest$ROUND; do ganglion volume clear $app --yes; done")},
		{"event stream", e.consume},
		{"sample", e.sample},
	}) {
		if ctx.Err() != nil {
			return
		}
		begun, failed := time.Now(), e.visits.failed.Load()
		if err := errors.Join(step.do(), e.eventually(e.settled)); err != nil {
			status, _ := e.scriptOn(e.admin, "ganglion status; ganglion hosts")
			e.Errorf("FAILED: round %d, %s: %v\n%s", e.round, step.name, err, status)
		}
		e.Logf("%s round %d: %-16s %v, %d requests failed",
			begun.Format(time.TimeOnly), e.round, step.name, time.Since(begun).Round(time.Second), e.visits.failed.Load()-failed)
	}
}

// scriptOn runs a shell script on a host, and returns all of its output.
func (e *endurance) scriptOn(h *host, script string) (string, error) {
	out, err := h.Command(e.Context(), "env", "--chdir="+enduranceDir, "SHOP="+shopDir, fmt.Sprint("ROUND=", e.round),
		"timeout", fmt.Sprint(stepPatience.Seconds()), "sh", "-ec", script).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s on %s: %w\n%s", script, h.Name, err, out)
	}
	return string(out), err
}

func (e *endurance) script(script string) error {
	_, err := e.scriptOn(e.admin, script)
	return err
}

func (e *endurance) scripted(script string) func() error {
	return func() error { return e.script(script) }
}

// eventually waits for a condition. Unlike waittest, it does not end the test, and asks seldom.
func (e *endurance) eventually(cond func() error) error {
	ctx, cancel := context.WithTimeout(e.Context(), stepPatience)
	defer cancel()
	for {
		if err := cond(); err == nil || !sleep.For(ctx, 2*time.Second) {
			return err
		}
	}
}
