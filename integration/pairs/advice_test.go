package pairs

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/troublestest"
)

// firstTrouble waits until the first trouble with a command is of a kind.
func (h *history) firstTrouble(kind troubles.Kind) (first troubles.Trouble) {
	h.await("the mesh advises on "+string(kind), func() error {
		return h.at(h.entry(), 2*time.Second, func(ctx context.Context, c *client.Client) error {
			list, err := c.Troubles(ctx)
			list = slices.DeleteFunc(list, func(t troubles.Trouble) bool { return t.Command == "" })
			if err != nil || len(list) == 0 || list[0].Kind != kind {
				return errors.Join(err, fmt.Errorf("the troubles are %+v", list))
			}
			first = list[0]
			return nil
		})
	})
	return first
}

// followAdvice runs the command of the first trouble. It must succeed, and take no older data than it has said.
func (h *history) followAdvice(kind troubles.Kind) {
	trouble := h.firstTrouble(kind)
	h.say("advice: %s", trouble.Advice)
	if strings.Contains(trouble.Command, "--move-data") && trouble.Harm != topology.HarmOutage {
		h.t.Errorf("%s stops copies, and has announced the harm %q", trouble.Command, trouble.Harm)
	}
	h.manner.waits = true
	got, err := h.follow(trouble.Command)
	h.manner.waits = false
	if err != nil {
		h.t.Fatalf("%s: %v", trouble.Command, err)
	}

	if got.Copy != "" && (trouble.Harm != topology.HarmWrites || got.Taken.Before(trouble.LosesSince.Truncate(time.Millisecond))) {
		h.t.Errorf("%s has taken data of %s, and has promised %+v", trouble.Command, got.Taken, trouble)
	}
}

// applyChanged applies a variant of the history's first app.
func (h *history) applyChanged(change func(*intent.Intents)) {
	d := h.declaration(h.shapes[0])
	change(&d.Intents)
	must(h.t, h.do(h.applyRequest(d)).err)
}

var lentVolume = shape{kind: group, mirrors: 1, image: true, project: true, onlyBorrows: true, handedOn: true}

// adviceCases bring a mesh into a trouble whose first command must make all apps write again.
var adviceCases = map[string]struct {
	shape shape
	kind  troubles.Kind
	cause func(h *history, copy, home string)
}{
	"home with a mirror":                  {shape{kind: plain, mirrors: 1, backup: true}, troubles.HostLost, func(h *history, _, home string) { h.powerOff(home) }},
	"home of a group":                     {shape{kind: group, mirrors: 1}, troubles.HostLost, func(h *history, _, home string) { h.powerOff(home) }},
	"home of a volume that was handed on": {lentVolume, troubles.HostLost, func(h *history, _, home string) { h.powerOff(home) }},
	"removed home of a borrowed volume":   {lentVolume, troubles.AppDown, func(h *history, _, home string) { h.giveUp(home) }},
	"home with a backup": {shape{kind: plain, backup: true, files: true}, troubles.HostLost, func(h *history, copy, home string) {
		must(h.t, h.backUp(appOf(copy), patience))
		h.powerOff(home)
	}},
	"home with a dump": {shape{kind: plain, backup: true, dump: true}, troubles.HostLost, func(h *history, copy, home string) {
		must(h.t, h.backUp(appOf(copy), patience))
		h.powerOff(home)
	}},
	"home after a move": {shape{kind: plain}, troubles.HostLost, func(h *history, copy, home string) {
		_, _, other := h.roles(copy)
		must(h.t, h.move(copy, api.MoveRequest{Host: other}))
		h.awaitAway(copy, home)
		h.wait(time.Minute)
		h.powerOff(other)
	}},
	"host without data": {shape{kind: plain}, troubles.HostLost, func(h *history, copy, _ string) {
		_, _, other := h.roles(copy)
		h.powerOff(other)
	}},
	"lost directory": {shape{kind: plain, mirrors: 1}, troubles.AppDown, func(h *history, copy, home string) {
		h.wait(time.Minute)
		h.loseDirectory(home, copy)
	}},
	"lost writes": {shape{kind: plain, mirrors: 1}, troubles.WritesLost, func(h *history, copy, home string) {
		h.wait(time.Minute)
		h.loseDirectory(home, copy)
		h.wait(30 * time.Second)
		h.followAdvice(troubles.AppDown)
	}},
	"damaged backup": {shape{kind: plain, backup: true, files: true}, troubles.RestoreFailed, func(h *history, copy, _ string) {
		must(h.t, h.backUp(appOf(copy), patience))
		h.restoreFromDamagedPacks(subject{copy: copy})
	}},
	"drained home": {shape{kind: plain}, troubles.AppDown, func(h *history, _, home string) {
		must(h.t, h.drain(home, api.DrainRequest{Stop: true}, time.Minute))
	}},
	"held version": {shape{kind: plain}, troubles.AppDown, func(h *history, _, _ string) {
		h.wait(time.Minute)
		h.applyChanged(func(in *intent.Intents) {
			in.Apps[0].Run.Command, in.Apps[0].Update.OnFailure = []string{"exit", "2"}, intent.OnFailureHold
		})
		h.wait(time.Minute)
	}},
	"freeze": {shape{kind: plain}, troubles.Frozen, func(h *history, _, _ string) {
		must(h.t, h.freeze())
	}},
}

func TestFirstSuggestedCommandRestoresTheApp(t *testing.T) {
	for name, c := range adviceCases {
		t.Run(name, func(t *testing.T) {
			scripted(t, c.shape, func(h *history, copy string) {
				c.cause(h, copy, h.dataOf(copy).Host)
				h.wait(30 * time.Second)
				h.followAdvice(c.kind)
				h.wait(30 * time.Second)
				h.awaitWrites()
			})
		})
	}
}

func TestFirstSuggestedCommandMovesDataOffACordonedHost(t *testing.T) {
	scripted(t, shape{kind: plain}, func(h *history, copy string) {
		cordon := func(host string) {
			rule := intent.Reflex{Name: "unfit", When: fmt.Sprintf("host.name == %q", host), Act: []intent.Action{{Op: "cordon"}}}
			h.applyChanged(func(in *intent.Intents) { in.Reflexes = []intent.Reflex{rule} })
		}
		home := h.dataOf(copy).Host
		cordon(home)
		h.followAdvice(troubles.HostCordoned)
		h.awaitAway(copy, home)
		cordon("none")
	})
}

// giveUp switches a host off, and removes it from the mesh.
func (h *history) giveUp(host string) {
	h.powerOff(host)
	h.wait(lostAfter)
	must(h.t, h.remove(host, true, time.Minute))
	h.wait(30 * time.Second)
}

func TestStartingWithoutDataIsNotSuggestedWhileAMirrorHostIsOff(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1}, func(h *history, copy string) {
		home, holders, _ := h.roles(copy)
		h.giveUp(home)
		off := h.powerOff(holders[0])
		h.wait(30 * time.Second)
		if text := h.troubles().Error(); strings.Contains(text, "--empty") || !strings.Contains(text, "host "+holders[0]+" has saved data") {
			h.t.Errorf("the troubles are %s", text)
		}

		h.end(off)
		h.wait(time.Minute)
		h.followAdvice(troubles.AppDown)
	})
}

func TestRestoreWithoutABackupSuggestsStartingEmpty(t *testing.T) {
	scripted(t, shape{kind: plain, backup: true, files: true}, func(h *history, copy string) {
		must(h.t, h.backUp(appOf(copy), patience))
		h.giveUp(h.dataOf(copy).Host)
		h.takeSnapshotsAway()
		if text := h.troubles().Error(); strings.Contains(text, "--empty") {
			h.t.Errorf("the troubles are %s", text)
		}
		if _, err := h.recover(copy, api.RecoverRequest{Backup: &api.BackupChoice{}}); !strings.HasSuffix(fmt.Sprint(err), "--empty") {
			h.t.Errorf("the restore says %v", err)
		}
	})
}

// readingCommands change nothing, so a trouble that names one needs no test of its remedy.
var readingCommands = []string{
	"why", "show", "logs", "hosts", "peers", "status", "live show",
	"backup list", "token list", "reflex history", "reflex show", "volume list",
}

// excusedAdvice lists the kinds whose command no case follows, by the reason.
var excusedAdvice = map[string][]troubles.Kind{
	"make replicas and the tests of cli follow it": {troubles.QuorumOnOneHost},
	"a test of cli follows it":                     {troubles.StoppedByReflex},
	"it repeats what the mesh does by itself": {
		troubles.TargetCheck, troubles.BackupLate, troubles.ProofFailed, troubles.ProofSkipped,
		troubles.NotifyFails, troubles.NoCertificate, troubles.CertificateEnds, troubles.CertificateRenewal,
	},
	"it undoes a command of the user":                {troubles.LivePaused, troubles.NeedsStopped, troubles.MaintenanceStopped},
	"it only follows the maintenance that runs":      {troubles.Maintenance},
	"it touches no data, and has tests of its own":   {troubles.HostDiskLow, troubles.DataDisk, troubles.OneHost, troubles.MountHome},
	"the case of lost writes follows that command":   {troubles.DataOlder},
	"it ends a run of a job, and no history has one": {troubles.JobHangs},
}

func TestEverySuggestedCommandIsTestedOrExempt(t *testing.T) {
	covered := slices.Concat(slices.Collect(maps.Values(excusedAdvice))...)
	covered = append(covered, troubles.HostCordoned) // TestFirstSuggestedCommandMovesDataOffACordonedHost
	for _, c := range adviceCases {
		covered = append(covered, c.kind)
	}

	// A detector may name another command than its row, so the example of each kind counts too.
	troublestest.Each(t, time.Now(), func(t *testing.T, _ troubles.Input, example troubles.Trouble) {
		row := troubles.Table[slices.IndexFunc(troubles.Table, func(row troubles.TroubleDefinition) bool { return row.Kind == example.Kind })]
		for _, advised := range []string{row.Command, strings.TrimPrefix(example.Command, "ganglion ")} {
			if advised != "" && !onlyReads(advised) && !slices.Contains(covered, row.Kind) {
				t.Errorf("no test follows the advice of %s (%s); add it to adviceCases, or to excusedAdvice with a reason", row.Kind, advised)
			}
		}
	})
}

// detectorAdvice lists the commands that detectors advise in place of their rows, by how each is tested or excused.
var detectorAdvice = map[string][]string{
	"a test in this file follows it":               {"thaw", "undrain", "drain", "remove", "rollback"},
	"make replicas follows it":                     {"add"},
	"the random histories run it":                  {"move", "start", "restart", "scale"},
	"it touches no data, and has tests of its own": {"artifact"},
	"it approves a change that the trouble lists":  {"live"},
}

// The examples reach only one remedy of each kind, so this test reads the others from the source.
func TestEveryRemedyInTheSourceIsTestedOrExempt(t *testing.T) {
	known := append(slices.Concat(slices.Collect(maps.Values(detectorAdvice))...), readingCommands...)
	paths, _ := filepath.Glob("../../internal/troubles/*.go")
	found := 0
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		must(t, err)
		for node := range ast.Preorder(file) {
			call, ok := node.(*ast.CallExpr)
			if !ok || types.ExprString(call.Fun) != "newRemedy" || call.Ellipsis.IsValid() {
				continue
			}
			found++
			word := func(i int) string { return strings.Trim(types.ExprString(call.Args[min(i, len(call.Args)-1)]), `"`) }
			if command := word(1); !slices.Contains(known, command) && !slices.Contains(readingCommands, command+" "+word(2)) {
				t.Errorf("no test follows the advice to %s in %s; follow or excuse it, and add it to detectorAdvice", command, filepath.Base(path))
			}
		}
	}
	if found == 0 {
		t.Error("no remedy was found")
	}
}
