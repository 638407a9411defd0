package agent

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"time"

	"github.com/shirou/gopsutil/v3/mem"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/data"
	"github.com/ganglion-mesh/ganglion/agent/freeze"
	"github.com/ganglion-mesh/ganglion/agent/leader"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/reflexer"
	"github.com/ganglion-mesh/ganglion/agent/room"
	"github.com/ganglion-mesh/ganglion/agent/services"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload"
)

const (
	// reportRetry is the pause after an undelivered report. It is short because a new leader
	// decides nothing before the hosts have reported.
	reportRetry = 300 * time.Millisecond
	// reportCoalesce batches changes that arrive together.
	reportCoalesce = 15 * time.Millisecond
)

// reporter sends the state of this host and its copies to the leader, on each change and every
// two seconds. Every report is complete, so a lost one is harmless.
type reporter struct {
	self         *mesh.Self
	links        *mesh.Links
	router       *mesh.Router
	cfg          *Config
	notes        *mesh.Notes
	prober       *mesh.PortProber
	assignments  *assignmentStore
	freeze       *freeze.Keeper
	leader       *leader.Leader
	reflexes     *reflexer.Runtime
	copies       *copies.Manager
	services     *services.Keeper
	data         *data.Keeper
	stored       *data.Meter
	driver       hostDriver
	decommission *decommission
	room         *room.Watch
	reportNow    chan struct{} // cap 1: a report would say something new
	log          *slog.Logger

	seq     uint64
	memory  int64
	unready map[string]leader.Unready // copies that are not ready, by id
	owes    bool                      // the leader lacks freeze records that this host has
	behind  time.Duration             // the lag of this host's clock when it was last noted

}

// run reports until ctx ends.
func (r *reporter) run(ctx context.Context) error {
	if vm, err := mem.VirtualMemory(); err == nil {
		r.memory = int64(vm.Total)
	}
	for {
		changed := r.copies.Changed()
		next := mesh.ReportEvery
		if r.send(ctx) {
			r.router.Reported()
		} else {
			next = reportRetry
			r.prober.Recheck()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(next):
		case <-r.reportNow:
		case <-changed:
			if !pause.For(ctx, reportCoalesce) {
				return nil
			}
		}
	}
}

// send delivers one report to the leader, and reports whether it was accepted. An undelivered
// report is dropped: the next one replaces it.
func (r *reporter) send(ctx context.Context) bool {
	r.seq++
	rep := r.report()
	if r.leader.Leading() {
		ack := r.leader.Report(rep)
		r.checkClock(ack.Clock)
		if ack.TryAgain {
			r.prober.Recheck()
		}
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	// Another voter forwards the report if the leader is unreachable.
	return r.router.InTurn(ctx, time.Second, func(ctx context.Context, addr string) (bool, error) {
		var ack api.ReportAck
		err := r.links.Client(addr).Post(ctx, "/v1/report", nil, rep, &ack)
		r.freezeAck(ack)
		if ack.TryAgain {
			r.prober.Recheck()
		}
		if err == nil && !ack.Relayed {
			r.checkClock(ack.Clock)
			r.router.Hint.Set(addr)
		} else { // the next one tries the leader itself again
			r.router.Hint.Wrong(addr)
		}
		return err == nil, err
	}) == nil
}

func (r *reporter) report() api.Report {
	ended := r.copies.Ended() // read first, so that it excludes leases that end after the survey
	all, index := r.copies.Survey()
	done, left := r.decommission.state(index)
	rep := api.Report{
		Host: r.self.Name, HostID: r.self.ID(), Seq: r.seq, Boot: r.self.Life,
		SliceIndex: index, Cleared: done, Left: left, Addr: r.self.IP(), Labels: r.cfg.Labels,
		CPU: float64(runtime.NumCPU()), Memory: r.memory,
		PortMin: r.cfg.PortRange[0], PortMax: r.cfg.PortRange[1],
		CanUser: r.driver.canUser, Voter: r.cfg.Voter, Volumes: true,
	}
	if rep.Freeze = r.freeze.Digest(); r.owes {
		rep.Freezes = r.freeze.Records()
	}
	rep.Disk, rep.Services = r.room.Why(), r.services.Report(all, index)
	rep.Stored, rep.Removed = r.stored.List(), r.driver.removed.Dir()
	rep.Data = r.data.Checkpoints()
	rep.Reach = new(r.prober.Result())
	rep.Kernel, _ = r.self.Clock()
	rep.Clock = time.Now().UnixMilli()
	rep.Ended, rep.Wants = append(ended, r.reflexes.Addresses().Ended()...), r.reflexes.Addresses().Wants()
	rep.Stages, rep.Notes = r.reflexes.Stages(), r.notes.List()
	for _, c := range all {
		rep.PortsTaken = append(rep.PortsTaken, c.PortTaken...)
		rep.Copies = append(rep.Copies, r.withData(api.NewCopyReport(c.ID.String(), c.CopyObs), c.ID))
	}
	for _, t := range r.data.Reports() {
		rep.Transfers = append(rep.Transfers, api.TransferReport{ID: t.ID, Synced: t.Synced, Done: t.Done, Bytes: t.Bytes, Total: t.Total, Why: t.Why})
	}
	now := time.Now()
	r.unready = leader.UnreadySince(r.unready, rep, now)
	for i, c := range rep.Copies {
		if u, ok := r.unready[c.ID]; ok {
			rep.Copies[i].UnreadyMS = now.Sub(u.Since).Milliseconds()
		}
	}
	return rep
}

// freezeAck merges the leader's freeze records, and notes whether the leader lacks any.
func (r *reporter) freezeAck(ack api.ReportAck) {
	if ack.Freeze == "" {
		return
	}
	if err := r.freeze.Merge(ack.Freezes); err != nil {
		r.log.Debug("merge freeze records", "error", err)
	}
	r.owes = ack.Freeze != r.freeze.Digest()
}

// withData adds the size of a copy's data to its report, if the app has volumes.
func (r *reporter) withData(rep api.CopyReport, id workload.CopyID) api.CopyReport {
	if !r.assignments.keepsData(id.App) {
		return rep
	}
	if c := r.stored.Copy(id); !c.Written.IsZero() {
		rep.DataBytes, rep.DataWritten = c.Bytes, &c.Written
	}
	return rep
}

// checkClock sets a host note if this host's clock differs from the mesh's. A leader of the
// first release sends 0, which sets no note.
func (r *reporter) checkClock(meshMS int64) {
	behind := time.Duration(0)
	if meshMS != 0 {
		behind = time.Until(time.UnixMilli(meshMS))
	}
	if (behind - r.behind).Abs() <= leader.ClockTolerance/2 {
		return // the current note, if any, still holds
	}
	r.behind = behind
	r.notes.Set("clock", clockNote(behind))
}

// clockNote describes the error of a host's clock. It is empty within the tolerance.
func clockNote(behind time.Duration) string {
	which := "behind"
	if behind < 0 {
		which = "ahead of"
	}
	by := behind.Abs()
	if by <= leader.ClockTolerance {
		return ""
	}
	unit, name := time.Minute, "minutes"
	for _, u := range []struct {
		unit time.Duration
		name string
	}{{time.Hour, "hours"}, {24 * time.Hour, "days"}, {365 * 24 * time.Hour, "years"}} {
		if by >= 2*u.unit {
			unit, name = u.unit, u.name
		}
	}
	return fmt.Sprintf("the clock of this host is about %d %s %s the clocks of the others: set it (timedatectl set-ntp true)", by.Round(unit)/unit, name, which)
}
