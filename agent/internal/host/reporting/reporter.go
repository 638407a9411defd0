// Package reporting sends this host's reports to the leader. It decides when a report is due, sends only the changes
// where it can, and compares this host's clock with the leader's. The agent supplies the content of a report.
package reporting

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/mesh/keys"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	// reportCoalesce is how long a host waits after a change, so that one report covers a burst of changes. In a large mesh
	// the wait grows to coalescePerHost times the number of hosts, so that a crash loop on all hosts cannot flood the
	// leader.
	reportCoalesce  = 15 * time.Millisecond
	coalescePerHost = 100 * time.Microsecond
	// spreadPerHost, times the number of hosts, is the period over which all hosts spread their reports to a new leader,
	// or to one that seems gone. Each such report needs a TLS handshake.
	spreadPerHost = 2 * time.Millisecond
)

// Leader is the leader role of this host. It takes the reports directly while this host leads.
type Leader interface {
	Leading() bool
	Report(peerapi.Report) peerapi.ReportAck
}

// Config configures a Reporter. Every field is required. The functions are called from the goroutine of Run.
type Config struct {
	Mesh      mesh.Membership
	Leader    Leader
	Copies    *copies.Manager // a change of a copy triggers a report
	Freeze    *freeze.Manager
	Keys      *keys.Manager
	Notes     *mesh.HostWarnings
	Prober    *mesh.PortProber
	ReportNow <-chan struct{} // triggers a report
	Logger    *slog.Logger

	// ClockTolerance is how far this host's clock may differ from the mesh's before a warning is shown.
	ClockTolerance time.Duration
	// Survey returns the current state of the host, and a function to call once a leader has received that state.
	Survey func() (rep peerapi.Report, delivered func())
	// OnAck is called with each answer of the leader.
	OnAck func(peerapi.ReportAck)
	// OnNewLeader is called when gossip announces a leader with a higher Raft term.
	OnNewLeader func()
}

// Reporter sends the state of this host and its copies to the leader, on each change and with
// each heartbeat. The first report is complete, and so is each one after a failure. The others
// hold only the changes.
type Reporter struct {
	cfg Config

	seq                uint64
	lastAccepted       acceptedReport
	term               uint64        // the Raft term of the leader that gossip named last
	leaderLacksFreezes bool          // this host knows of a "ganglion freeze" or "thaw" that the leader has missed
	clockLag           time.Duration // how far this host's clock was behind the mesh's when the warning was last updated
}

// acceptedReport is the last report that the leader has accepted, as the leader stores it. The zero value means none.
type acceptedReport struct {
	peerapi.Report
	leaderAddr string // the leader's address
	createdAt  time.Time
}

// New returns a Reporter. It sends nothing until Run is called.
func New(cfg Config) *Reporter { return &Reporter{cfg: cfg} }

// Run reports until ctx ends.
func (r *Reporter) Run(ctx context.Context) error {
	pace, every := r.cfg.Mesh.Pace, mesh.ReportEvery
	r.noticeNewLeader()
	for failures := 0; ctx.Err() == nil; {
		changed := r.cfg.Copies.Changed()
		asked, ok := r.send(ctx, max(every, pace.Heartbeat())+pace.ExtraReportTimeout())
		if ok {
			failures, every = 0, asked
			r.cfg.Mesh.Router.Contact.RecordReportDelivered(every)
			r.awaitNextReport(ctx, untilHeartbeat(every), changed)
			continue
		}
		failures++
		r.cfg.Prober.Recheck()
		r.awaitNextReport(ctx, sleep.Jitter(pace.RetryDelay(failures)), nil)
	}
	return nil
}

// untilHeartbeat returns the longest wait for the next report. In a small mesh the wait is aligned with other periodic
// work, to save wake-ups. In a large mesh it is not, because too many hosts could then report at once.
func untilHeartbeat(interval time.Duration) time.Duration {
	if interval > mesh.ReportEvery {
		return interval
	}
	return sleep.UntilNextTick(interval)
}

// awaitNextReport waits until the next report is due, but at most maxWait. A change on this host shortens the wait. After a
// failed report, pass a nil channel: then only a new leader shortens it.
func (r *Reporter) awaitNextReport(ctx context.Context, maxWait time.Duration, changed <-chan struct{}) {
	due := time.Now().Add(maxWait)
	timer := time.NewTimer(maxWait)
	defer timer.Stop()
	soon := func(d time.Duration) {
		if at := time.Now().Add(d); at.Before(due) {
			due = at
			timer.Reset(d)
		}
	}

	pace, reportNow, doubted := r.cfg.Mesh.Pace, r.cfg.ReportNow, r.cfg.Mesh.Router.Contact.LongPollFailed()
	coalesce := max(pace.ScaleByLoad(reportCoalesce), pace.ScaleByHostCount(coalescePerHost))
	if changed == nil {
		reportNow, doubted = nil, nil
	}

	for {
		gossiped := r.cfg.Mesh.Pool.Changed()
		if r.noticeNewLeader() {
			soon(rand.N(pace.ScaleByHostCount(spreadPerHost) + 1))
		}
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			return
		case <-gossiped:
		case <-doubted:
			soon(pace.RetryDelay(0) + rand.N(pace.ScaleByHostCount(spreadPerHost)+1))
		case <-reportNow:
			soon(coalesce)
		case <-changed:
			changed = nil
			soon(coalesce)
		}
	}
}

// noticeNewLeader reports whether gossip names a new leader. If so, the router asks that leader first from now on.
func (r *Reporter) noticeNewLeader() bool {
	addr, term := r.cfg.Mesh.Router.LeaderFromGossip()
	if term == r.term || term == 0 {
		return false
	}
	if r.term != 0 && term > r.term {
		r.cfg.OnNewLeader()
	}
	r.term = term
	r.cfg.Mesh.Router.Hint.Announce(addr)
	return true
}

// send delivers one report to the leader, and returns the reporting interval that the leader asks for. A failed report is
// not resent, because the next one supersedes it.
func (r *Reporter) send(ctx context.Context, timeout time.Duration) (interval time.Duration, ok bool) {
	r.seq++
	rep, delivered := r.cfg.Survey()
	made := time.Now()
	rep.Seq, rep.EveryMS = r.seq, r.cfg.Mesh.Pace.ScaleByLoad(mesh.ReportEvery).Milliseconds()
	rep.Keys = r.cfg.Keys.Report()
	if rep.Freeze = r.cfg.Freeze.Digest(); r.leaderLacksFreezes {
		rep.Freezes = r.cfg.Freeze.Records()
	}

	var ack peerapi.ReportAck
	if r.cfg.Leader.Leading() {
		ack, r.lastAccepted = r.cfg.Leader.Report(rep), acceptedReport{}
		r.cfg.Mesh.Router.ConfirmLeader(r.cfg.Mesh.Self.Addr())
	} else {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		// Another voter forwards the report if the leader is unreachable.
		err := r.cfg.Mesh.Router.TryEachVoter(ctx, timeout/2, func(ctx context.Context, addr string) (settled bool, err error) {
			sent := time.Now()
			if ack, err = r.post(ctx, acceptedReport{rep, addr, made}); err == nil && !ack.Relayed {
				r.cfg.Mesh.Router.ConfirmLeader(addr)
			} else { // a later report tries the leader directly again
				r.cfg.Mesh.Router.RecordFailedReport(addr, sent)
			}
			return err == nil, err
		})
		if err != nil {
			return 0, false
		}
		r.mergeFreezeRecords(ack)
	}

	if !ack.Relayed {
		r.checkClock(ack.Clock)
	}
	delivered()
	r.cfg.Keys.HandleReportAck(ack)
	r.cfg.OnAck(ack)
	if ack.TryAgain {
		r.cfg.Prober.Recheck()
	}
	return min(max(time.Duration(ack.EveryMS)*time.Millisecond, mesh.ReportEvery), mesh.MaxHeartbeat), true
}

// post sends a report to the host at rep.leaderAddr. It sends only the changes if that host has the previous report, and
// otherwise the whole report.
func (r *Reporter) post(ctx context.Context, rep acceptedReport) (ack peerapi.ReportAck, err error) {
	client, _ := r.cfg.Mesh.Router.Client(rep.leaderAddr)
	base := r.lastAccepted
	r.lastAccepted = acceptedReport{}
	if base.leaderAddr == rep.leaderAddr {
		changes := rep.ChangesSince(base.Report, rep.createdAt.Sub(base.createdAt))
		err = client.Post(ctx, "/v1/report/changes", nil, changes, &ack)
		if err == nil {
			rep.Report = base.With(changes) // apply the diff as the leader does, so that both have the same base for the next
			r.lastAccepted = rep
		}
		if code := api.CodeOf(err); err == nil || code != api.CodeRejected && code != api.CodeNotFound {
			return ack, err
		}
	}

	err = client.Post(ctx, "/v1/report", nil, rep.Report, &ack)
	if err == nil && !ack.Relayed && ack.EveryMS > 0 {
		r.lastAccepted = rep
	}
	return ack, err
}

// mergeFreezeRecords learns from the leader's reply which "ganglion freeze" and "ganglion thaw" commands have been issued.
// If this host knows of one that the leader has missed, the next report will include it.
func (r *Reporter) mergeFreezeRecords(ack peerapi.ReportAck) {
	if ack.Freeze == "" {
		return
	}
	if err := r.cfg.Freeze.Merge(ack.Freezes); err != nil {
		r.cfg.Logger.Debug("merge freeze records", "error", err)
	}
	r.leaderLacksFreezes = ack.Freeze != r.cfg.Freeze.Digest()
}
