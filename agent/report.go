package agent

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/freeze"
	"github.com/ganglion-mesh/ganglion/agent/keys"
	"github.com/ganglion-mesh/ganglion/agent/leader"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	// reportCoalesce batches changes that arrive together. In a large mesh a host waits
	// coalescePerHost for each host, so that a crash loop on all of them cannot flood the leader.
	reportCoalesce  = 15 * time.Millisecond
	coalescePerHost = 100 * time.Microsecond
	// spreadPerHost spreads the reports that all hosts have for a new leader, or for one that
	// seems gone. Each needs a TLS handshake.
	spreadPerHost = 2 * time.Millisecond
)

// reporter sends the state of this host and its copies to the leader, on each change and with
// each heartbeat. The first report is complete, and so is each one after a failure. The others
// hold only the changes.
type reporter struct {
	mesh      mesh.Membership
	survey    *hostSurvey
	leader    *leader.Leader
	copies    *copies.Manager
	freeze    *freeze.Keeper
	keys      *keys.Keeper
	notes     *mesh.Notes
	prober    *mesh.PortProber
	reportNow chan struct{}       // cap 1: a report would say something new
	elected   func()              // called when gossip names a later leader
	held      func(ip string)     // called with api.ReportAck.Holder of each answer
	acked     func(api.ReportAck) // called with each answer
	log       *slog.Logger

	seq    uint64
	base   acceptedReport
	term   uint64        // of the leader that gossip named last
	owes   bool          // the leader lacks freeze records that this host has
	behind time.Duration // the lag of this host's clock when it was last noted
}

// acceptedReport is a report as the leader holds it. The zero value is none.
type acceptedReport struct {
	api.Report
	by   string // the leader's address
	made time.Time
}

// run reports until ctx ends.
func (r *reporter) run(ctx context.Context) error {
	pace, every := r.mesh.Pace, mesh.ReportEvery
	r.followGossip()
	for failures := 0; ctx.Err() == nil; {
		changed := r.copies.Changed()
		asked, ok := r.send(ctx, max(every, pace.Heartbeat())+pace.Patience())
		if ok {
			failures, every = 0, asked
			r.mesh.Router.Contact.Reported(every)
			r.await(ctx, untilHeartbeat(every), changed)
			continue
		}
		failures++
		r.prober.Recheck()
		r.await(ctx, pause.Jitter(pace.Retry(failures)), nil)
	}
	return nil
}

// untilHeartbeat returns the longest wait for the next report. In a small mesh the heartbeat shares
// its wake-up with other periodic work. In a large one too many hosts could have the same phase.
func untilHeartbeat(every time.Duration) time.Duration {
	if every > mesh.ReportEvery {
		return every
	}
	return pause.Tick(every)
}

// await waits until the next report is due. Without changed, the last report has failed, and
// only a new leader ends the wait early.
func (r *reporter) await(ctx context.Context, longest time.Duration, changed <-chan struct{}) {
	due := time.Now().Add(longest)
	timer := time.NewTimer(longest)
	defer timer.Stop()
	soon := func(d time.Duration) {
		if at := time.Now().Add(d); at.Before(due) {
			due = at
			timer.Reset(d)
		}
	}
	pace, news, doubted := r.mesh.Pace, r.reportNow, r.mesh.Router.Contact.Doubted()
	coalesce := max(pace.Stretch(reportCoalesce), pace.PerHost(coalescePerHost))
	if changed == nil {
		news, doubted = nil, nil
	}
	for {
		gossiped := r.mesh.Pool.Changed()
		if r.followGossip() {
			soon(rand.N(pace.PerHost(spreadPerHost) + 1))
		}
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			return
		case <-gossiped:
		case <-doubted:
			soon(pace.Retry(0) + rand.N(pace.PerHost(spreadPerHost)+1))
		case <-news:
			soon(coalesce)
		case <-changed:
			changed = nil
			soon(coalesce)
		}
	}
}

// followGossip reports whether gossip names a new leader, and makes it the first to ask.
func (r *reporter) followGossip() bool {
	addr, term := r.mesh.Router.Announced()
	if term == r.term || term == 0 {
		return false
	}
	if r.term != 0 && term > r.term {
		r.elected()
	}
	r.term = term
	r.mesh.Router.Hint.Announce(addr)
	return true
}

// send delivers one report to the leader, and returns when the next one is due. An undelivered
// report is dropped: the next one replaces it.
func (r *reporter) send(ctx context.Context, timeout time.Duration) (every time.Duration, ok bool) {
	r.seq++
	leaving := r.survey.shutdown.leaving.Load() // before the survey
	rep, made := r.survey.report(), time.Now()
	rep.Seq, rep.EveryMS = r.seq, r.mesh.Pace.Stretch(mesh.ReportEvery).Milliseconds()
	rep.Keys = r.keys.Report()
	if rep.Freeze = r.freeze.Digest(); r.owes {
		rep.Freezes = r.freeze.Records()
	}
	var ack api.ReportAck
	if r.leader.Leading() {
		ack, r.base = r.leader.Report(rep), acceptedReport{}
		r.mesh.Router.Leads(r.mesh.Self.Addr())
	} else {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		// Another voter forwards the report if the leader is unreachable.
		err := r.mesh.Router.InTurn(ctx, timeout/2, func(ctx context.Context, addr string) (settled bool, err error) {
			sent := time.Now()
			if ack, err = r.post(ctx, acceptedReport{rep, addr, made}); err == nil && !ack.Relayed {
				r.mesh.Router.Leads(addr)
			} else { // a later one tries the leader itself again
				r.mesh.Router.Missed(addr, sent)
			}
			return err == nil, err
		})
		if err != nil {
			return 0, false
		}
		r.freezeAck(ack)
	}
	if !ack.Relayed {
		r.checkClock(ack.Clock)
	}
	r.survey.shutdown.reported.Store(leaving)
	r.keys.Acknowledged(ack)
	r.held(ack.Holder)
	r.acked(ack)
	r.survey.mirrors.Fetch(ack.Rounds)
	if ack.Paths != nil {
		r.survey.paths.Ask(*ack.Paths)
	}
	if ack.TryAgain {
		r.prober.Recheck()
	}
	return min(max(time.Duration(ack.EveryMS)*time.Millisecond, mesh.ReportEvery), mesh.MaxHeartbeat), true
}

// post sends a report to the host at rep.by: its changes if that host has the last one, or else
// all of it.
func (r *reporter) post(ctx context.Context, rep acceptedReport) (ack api.ReportAck, err error) {
	client, _ := r.mesh.Router.Client(rep.by)
	base := r.base
	r.base = acceptedReport{}
	if base.by == rep.by {
		changes := rep.ChangesSince(base.Report, rep.made.Sub(base.made))
		err = client.Post(ctx, "/v1/report/changes", nil, changes, &ack)
		if err == nil {
			rep.Report = base.With(changes) // with the ages that the leader estimates
			r.base = rep
		}
		if code := api.CodeOf(err); err == nil || code != api.CodeRejected && code != api.CodeNotFound {
			return ack, err
		}
	}
	err = client.Post(ctx, "/v1/report", nil, rep.Report, &ack)
	if err == nil && !ack.Relayed && ack.EveryMS > 0 {
		r.base = rep
	}
	return ack, err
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
	r.notes.Set(health.HostClock, "clock", clockNote(behind))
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
