package pairs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// finish ends all faults, undoes what keeps the apps from running, and judges the history.
func (h *history) finish() {
	defer h.judge() // also if the mesh does not come to rest
	h.heal()
	h.removeLocksOfKilledRestics()
	h.awaitRest()
	for _, s := range h.shapes {
		if s.repaired {
			h.checkRepairAfterWeeks(s)
		}
	}
	h.awaitWrites()
	h.awaitMirrors()
	h.await("the mirrors are repaired", h.damagedMirrors)
	h.checkBackups()
	h.await("nothing is left over", h.leftOver)
	h.dismissFailedRestores()
	h.proveNewBackups()
	h.outlastCrashWarning()
	h.await("no trouble is left", h.troubles)
	h.checkKept()
}

func (h *history) heal() {
	for _, f := range h.openFaults() {
		h.end(f)
	}
	list := h.awaitHosts()
	if h.hadFault(reboot) {
		h.cancelReboot() // it may have ended
		list = h.awaitHosts()
	}
	must(h.t, h.thaw())
	h.removeRival()
	if h.evicting {
		must(h.t, h.endEviction())
	}
	for _, host := range list {
		if host.Drain != topology.DrainNone {
			must(h.t, h.undrain(host.Name))
		}
	}
	for _, s := range h.shapes {
		if _, fails := h.failing[h.releaseOf(s)]; fails {
			h.versions[s.kind]++
		}
		must(h.t, h.apply(s))
		for _, app := range s.names() {
			must(h.t, h.control(client.Start, app))
		}
	}
}

// dismissFailedRestores follows the advice of each warning that a restore has failed, and of each trouble of older data
// that a fault explains.
func (h *history) dismissFailedRestores() {
	must(h.t, h.status())
	for _, st := range h.seen {
		if slices.ContainsFunc(st.Data, func(d topology.CopyData) bool { return d.RestoreFailed || d.FoundOlder && h.hadFault(diskRollback) }) {
			must(h.t, h.dismiss(st.App))
		}
	}
}

// proveNewBackups follows the advice of each trouble that a proof has failed. checkBackups has made the new backups. An app's
// trouble names one copy at a time, and no advice is followed twice.
func (h *history) proveNewBackups() {
	proved := map[string]bool{}
	for {
		var found []client.Trouble
		must(h.t, h.at(h.entry(), time.Minute, func(ctx context.Context, c *client.Client) (err error) {
			found, err = c.Troubles(ctx)
			return err
		}))
		i := slices.IndexFunc(found, func(t client.Trouble) bool { return t.Kind == troubles.ProofFailed && !proved[t.Command] })
		if i < 0 {
			return
		}

		proved[found[i].Command] = true
		h.follow(found[i].Command) // if this fails, the trouble stays
	}
}

// outlastCrashWarning waits for the ten minutes that the warning of repeated crashes lasts, if faults have caused it. A real
// host of the rig keeps its boot id over a fault, so its agent sees an exit of each copy. On a full disk, each start fails.
func (h *history) outlastCrashWarning() {
	kills := slices.DeleteFunc(slices.Clone(h.faults), func(f *fault) bool { return f.kind != powerLoss && f.kind != diskRollback })
	crashes := func(c topology.CopyStatus) bool {
		return c.Crashes > 0 && (c.Crashes <= len(kills) || h.hadFault(fullDisk))
	}
	if slices.ContainsFunc(h.seen, func(st topology.AppStatus) bool { return slices.ContainsFunc(st.Copies, crashes) }) {
		h.wait(10 * time.Minute)
	}
}

// awaitHosts waits until all hosts have been in the mesh, with a leader, for some seconds.
func (h *history) awaitHosts() (list []api.Host) {
	since := time.Now()
	h.await("all hosts are back", func() (err error) {
		h.rejoin()
		if list, err = h.roster(); err != nil || len(list) < len(hosts) || slices.ContainsFunc(list, func(x api.Host) bool { return x.Status != "alive" }) {
			since = time.Now()
		}
		if time.Since(since) < 8*time.Second {
			return cmp.Or(err, fmt.Errorf("%+v", list))
		}
		return nil
	})
	return list
}

// awaitRest waits until all copies are ready. It follows the remedies of a status that stays the same.
func (h *history) awaitRest() {
	since, followed, retried := time.Now(), 0, map[string]bool{}
	h.await("the mesh is at rest", func() error {
		err := cmp.Or(h.status(), h.unrest())
		// The members of a group may each need a remedy, one after the other.
		if err != nil && time.Since(since) > 30*time.Second && followed < 4 && (followed == 0 && h.followFirstTrouble() || h.followRemedies()) {
			since, followed = time.Now(), followed+1
		}
		for _, st := range h.seen {
			if st.State == topology.AppHeld && st.Ready == st.Want && followed > 0 && !retried[st.App] { // its update met the missing data
				retried[st.App] = true
				must(h.t, h.apply(h.shapeOf(st.App)))
			}
		}
		return err
	})
}

func (h *history) unrest() error {
	for _, st := range h.seen {
		if st.State != topology.AppSteady || st.Ready != st.Want || slices.ContainsFunc(st.Data, func(d topology.CopyData) bool { return d.Moving != nil }) {
			text, _ := json.Marshal(st)
			return errors.New(string(text))
		}
	}
	return nil
}

// eachLedger returns the errors of f for all declared ledgers.
func (h *history) eachLedger(f func(shape, ledgerID) error) (err error) {
	for _, s := range h.shapes {
		for _, l := range s.ledgers() {
			err = errors.Join(err, f(s, l))
		}
	}
	return err
}

// awaitWrites waits until each ledger has exactly one writer.
func (h *history) awaitWrites() {
	from := h.book.count()
	h.await("all ledgers are written", func() error {
		runs := h.book.since(from)
		from = h.book.count()
		return h.eachLedger(func(_ shape, l ledgerID) error {
			if n := len(slices.DeleteFunc(slices.Clone(runs), func(r *run) bool { return r.ledgerID != l })); n != 1 {
				h.status()
				return fmt.Errorf("%s has %d writers: %v", l, n, h.unrest())
			}
			return nil
		})
	})
}

// awaitMirrors waits until each declared mirror has a write that is later than the call.
func (h *history) awaitMirrors() {
	from := h.book.count()
	h.await("the mirrors work", func() error {
		return h.eachLedger(func(s shape, l ledgerID) error {
			if fresh := slices.DeleteFunc(h.mirrorsOf(l), func(m mirrorSeen) bool { return m.last < from }); len(fresh) < s.mirrors {
				return fmt.Errorf("%s has %d: %+v", l, len(fresh), h.dataOf(l.owner()).Mirror)
			}
			return nil
		})
	})
}

// checkBackups makes backups, and has restic read the ledgers in them.
func (h *history) checkBackups() {
	from := h.book.count()
	h.awaitWrites()

	for _, s := range h.shapes {
		for _, app := range s.owners() {
			if s.backup {
				must(h.t, h.backUpAfterRemedy(app))
			}
		}
	}

	must(h.t, h.eachLedger(func(s shape, l ledgerID) error {
		if !s.backup {
			return nil
		}
		var content, seal bytes.Buffer
		id := h.dataOf(l.owner()).Backup.Snapshot
		if err := h.repository.Dump(h.t.Context(), id, l.path()+ledger.SealSuffix, &seal); seal.String() != ledger.Seal && !s.dump {
			return fmt.Errorf("the new backup of %s is damaged: %q, %w", l, seal.String(), err)
		}
		err := h.repository.Dump(h.t.Context(), id, s.pathInBackup(l), &content)
		if writes := ledger.Parse(content.Bytes()); err == nil && (len(writes) == 0 || writes[len(writes)-1] < from) {
			return fmt.Errorf("the new backup of %s lacks the last writes", l)
		}
		return err
	}))
}

// backUpAfterRemedy backs up an app, which includes the copies that a lower count has removed. If a fault has taken the data of
// such a copy, only this command's error says so. The operator then types the first command that the error advises.
func (h *history) backUpAfterRemedy(app string) error {
	err := h.backUp(app, patience)
	if err == nil || !missing.MatchString(err.Error()) || !h.mayLackData() {
		return err
	}
	advised := commandsIn(err.Error())
	if len(advised) == 0 {
		return err
	}

	if _, err := h.follow(advised[0]); err != nil {
		return err
	}
	h.awaitRest()
	return h.backUp(app, patience)
}
