package pairs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	day = 24 * time.Hour

	repairLimit = 6 // in an hour
	// repairWithin covers the grace of a check, its failures, and the restart.
	repairWithin = time.Minute
)

// repairRule restarts the copies of an app that hang. Their check does not.
func repairRule(app string) intent.Reflex {
	return intent.Reflex{
		Name: "repair", Scope: "copy:" + app, When: "check.failures > 1", Act: []intent.Action{{Op: "restart"}}, Limit: fmt.Sprint(repairLimit, "/1h"),
	}
}

var ruleCompiler = sync.OnceValues(reflexes.NewCompiler)

// hangAfterWeeks boots a host that has weeks of history, and then makes the shape's first app hang there, if it serves there. It
// returns the process that hangs.
func (h *history) hangAfterWeeks(s shape, host string) *process {
	if h.world.agent(host) == nil {
		return nil
	}
	h.bootAfterWeeks(host)
	from := h.book.count()
	h.wait(20 * time.Second)
	for _, r := range slices.Backward(h.book.since(from)) {
		if r.app() == s.names()[0] && r.host == host {
			h.say("fault: %s hangs on %s", r.id, host)
			r.hangs.Store(true)
			return r.process
		}
	}
	return nil
}

// bootAfterWeeks switches a host off and on. Meanwhile it gives the host the stored state that release 0.6 has after a repair on
// each of twenty days, and two quiet days. That is as many actions as the rule and the host allow at once.
func (h *history) bootAfterWeeks(host string) {
	var actions []time.Duration
	for i := range 20 {
		actions = append(actions, time.Duration(i+1)*day)
	}
	state, err := json.Marshal(map[string]any{
		"format": 1, "boot": "the earlier one", "at": 22 * day, "acts": 1000 * len(h.faults), "host": actions,
		"rules": []any{map[string]any{"name": "repair", "hash": h.repairHash, "spent": actions[len(actions)-repairLimit:]}},
	})
	must(h.t, err)

	off := h.powerOff(host)
	if !slices.ContainsFunc(h.openFaults(), func(f *fault) bool { return f.kind == fullDisk && f.host == host }) {
		h.say("    it has had weeks of repairs")
		dir := filepath.Join(h.world.dataDir(host), "reflexes")
		must(h.t, errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700), writeDurably(filepath.Join(dir, "state.json"), state)))
	}
	h.end(off)
}

func writeDurably(path string, content []byte) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(errOf(f.Write(content)), f.Sync(), f.Close())
}

// learnRepairHash finds the hash under which hosts store the state of the rule repair.
func (h *history) learnRepairHash() {
	must(h.t, h.at(h.entry(), time.Minute, func(ctx context.Context, c *client.Client) error {
		list, listErr := c.Reflexes(ctx)
		compiler, err := ruleCompiler()
		if err := errors.Join(listErr, err); err != nil {
			return err
		}
		rule, err := compiler.Compile(list[0].Declared, "")
		if err == nil {
			h.repairHash = rule.Hash
		}
		return err
	}))
}

// checkRepairAfterWeeks checks, in a mesh at rest, that a host's past does not delay a repair after its boot.
func (h *history) checkRepairAfterWeeks(s shape) {
	hung := h.hangAfterWeeks(s, h.homeOf(s.ledgers()[0].owner()))
	if hung == nil { // the boot has taken so long that the mesh has replaced the copy
		return
	}
	h.wait(2 * slack)
	from, since := h.book.count(), time.Now()
	for !slices.ContainsFunc(h.book.since(from), func(r *run) bool { return r.app() == appOf(hung.id) }) {
		if time.Since(since) > repairWithin {
			h.t.Fatalf("no repair: %s has hung on %s for %s: %s", hung.id, hung.host, repairWithin, h.rulesOn(hung.host))
		}
		h.world.pass(2 * time.Second)
	}
	h.awaitRest()
}

// rulesOn describes what the rules of a host wait for.
func (h *history) rulesOn(host string) (text string) {
	h.at(host, time.Second, func(ctx context.Context, c *client.Client) error {
		list, err := c.Local().Reflexes(ctx, "")
		for _, rule := range list {
			text += fmt.Sprintf("%s %+v", rule.Name, rule.Targets)
		}
		return err
	})
	return text
}
