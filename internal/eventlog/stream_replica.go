package eventlog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	streamCheckInterval = 10 * time.Second // between checks of a healthy stream
	pollTimeout         = 2 * time.Second
	pollSubject         = "voters"
	maxConsumers        = 256
	// allVotersTimeout is how long the voters wait for a missing voter, which may have a better replica, before they build
	// the stream without it.
	allVotersTimeout = 10 * time.Second

	// The names of the replicaManager's two connections, by which clientAuth recognizes them.
	streamConnName = "stream"
	proxyConnName  = "gate"
)

// ErrReplicaStopped says that JetStream has stopped on a server. Core NATS keeps running there.
var ErrReplicaStopped = errors.New("JetStream has stopped on this voter, which cannot write to its disk")

// ErrBoundsDiffer says that the voters are configured with different age or size limits for the stream. The stream keeps its
// current limits.
var ErrBoundsDiffer = errors.New("the voters differ in nats_stream_age or nats_stream_size")

var errNotBuilt = errors.New("the voters are building the stream")

// replicaManager manages one voter's replica of the JetStream event stream. Whenever the set of voters changes, the managers
// rebuild the stream together. Each one also keeps the stream's configuration up to date, and runs the proxy that filters
// its clients' JetStream requests.
type replicaManager struct {
	cfg   *ServerConfig
	dir   replicaDir
	nats  *server.Server
	local InProcess // opens the manager's connections to nats
	began time.Time

	account  atomic.Pointer[server.Account]
	meta     atomic.Pointer[streamMeta] // the stream's identity; nil while it is not ready, and clients are then turned away
	report   atomic.Pointer[replicaReport]
	lastErr  atomic.Pointer[error]
	stop     chan struct{}
	stopOnce sync.Once
}

// replicaReport is a voter's answer to a poll. The voters compare their reports to choose which of them builds the stream.
type replicaReport struct {
	Host   string
	Bounds events.StreamBounds
	Whole  bool // whether the voter has seen the stream fully built for the current set of voters
	// Old says that the voter has a replica from an earlier epoch. Last and Consumers are that replica's last sequence
	// number and its number of consumers.
	Old       bool
	Last      uint64
	Consumers int
}

func newReplicaManager(cfg *ServerConfig) *replicaManager {
	mgr := &replicaManager{cfg: cfg, dir: replicaDir(cfg.Replica.Dir), stop: make(chan struct{})}
	mgr.lastErr.Store(&errNotBuilt)
	return mgr
}

// registerOwnConn assigns accounts and rights to the manager's own connections. It reports whether the in-process client c is
// one of them.
func (mgr *replicaManager) registerOwnConn(c server.ClientAuthentication) bool {
	if mgr == nil {
		return false
	}
	switch c.GetOpts().Name {
	case streamConnName:
		c.RegisterUser(&server.User{Account: mgr.account.Load()})
	case proxyConnName:
		c.RegisterUser(&server.User{})
	default:
		return false
	}
	return true
}

// isOrWasVoter reports whether a host may store events that only a leader emits, such as rollouts. Former voters qualify,
// because they may still have to upload events from their time as leader.
func (mgr *replicaManager) isOrWasVoter(host string) bool {
	meta := mgr.meta.Load()
	return meta != nil && slices.Contains(meta.Voters, host) || mgr.cfg.Voter(host, nil)
}

// start runs the manager in a goroutine beside the server ns. The returned function stops it and waits for it.
func (mgr *replicaManager) start(ctx context.Context, ns *server.Server, local InProcess) (stop func()) {
	mgr.local = local
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { mgr.run(ctx, ns) })
	return func() {
		cancel()
		running.Wait()
	}
}

// run manages the replica until ctx ends. It stops JetStream after StopReplica, or after a failed write.
func (mgr *replicaManager) run(ctx context.Context, ns *server.Server) {
	mgr.nats, mgr.began = ns, time.Now()
	if account, err := ns.LookupAccount(mgr.cfg.Replica.account()); err == nil {
		mgr.account.Store(account)
	}
	mgr.report.Store(mgr.inspectReplica(ctx))
	if local := mgr.localReplicaInfo(); local != nil && mgr.report.Load().Whole {
		mgr.meta.Store(new(streamMetaOf(local))) // serve reads from the local data at once; that needs no JetStream leader
	}
	for ctx.Err() == nil {
		if err := mgr.runSession(ctx); ctx.Err() == nil {
			mgr.cfg.Logger.Warn("events: the keeper of the stream lost its connection", "err", err)
			sleep.For(ctx, time.Second)
		}
	}
}

// inspectReplica reads this voter's replica directory, and returns the report with which the voter answers polls.
func (mgr *replicaManager) inspectReplica(ctx context.Context) *replicaReport {
	report := &replicaReport{Host: mgr.cfg.Name, Bounds: mgr.cfg.Replica.Bounds, Whole: mgr.dir.isComplete()}
	err := errNoAnswer
	for errors.Is(err, errNoAnswer) { // retry timeouts: an overloaded host must not report that it has no replica
		err = mgr.dir.withOldStream(ctx, mgr.cfg, func(_ *nats.Conn, info *server.StreamInfo) error {
			report.Old, report.Last, report.Consumers = true, info.State.LastSeq, info.State.Consumers
			return nil
		})
	}
	if err != nil && ctx.Err() == nil {
		mgr.cfg.Logger.Warn("events: this voter's replica of the earlier stream cannot be read", "err", err)
	}
	return report
}

// connectInProcess opens an in-memory connection to the embedded server, and calls the cancel function when it closes.
// Replies use a private inbox prefix, because clients can read what is sent to the default _INBOX subjects.
func connectInProcess(ns InProcess, name string, cancel context.CancelCauseFunc) (*nats.Conn, error) {
	return nats.Connect("", nats.InProcessServer(ns), nats.Name(name), nats.NoReconnect(), nats.Timeout(confirmTimeout), nats.CustomInboxPrefix("_KEEPER"),
		nats.ClosedHandler(func(nc *nats.Conn) { cancel(closedErr(nc)) }),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})) // a dropped request times out at its sender
}

// runSession proxies clients' JetStream requests, and periodically reconciles the stream. It returns when a connection to
// the embedded server breaks or ctx ends.
func (mgr *replicaManager) runSession(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	inner, err := connectInProcess(mgr.local, streamConnName, cancel)
	if err != nil {
		return err
	}
	defer inner.Close()
	outer, err := connectInProcess(mgr.local, proxyConnName, cancel)
	if err != nil {
		return err
	}
	defer outer.Close()

	polls, err := inner.Subscribe(pollSubject, func(m *nats.Msg) {
		if body, err := json.Marshal(mgr.report.Load()); err == nil {
			_ = m.Respond(body) // if the reply fails, the poll just times out
		}
	})
	guard := newConsumerGuard(mgr, inner)
	if err = cmp.Or(err, mgr.forwardClientRequests(outer, inner, guard)); err != nil {
		return err
	}
	defer guard.start(ctx)()

	// Check rarely while the stream is healthy, and with a short backoff otherwise.
	for round := 0; !mgr.mustStopJetStream(); round++ {
		err := mgr.reconcile(ctx, inner)
		mgr.lastErr.Store(&err)
		wait := sleep.UntilNextTick(streamCheckInterval)
		if mgr.meta.Load() == nil || !mgr.report.Load().Whole || errors.Is(err, errNoAnswer) || hasJetStreamErrorCode(err, codeUnavailable) {
			wait = doubling.Nth(round, 100*time.Millisecond, 2*time.Second)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-mgr.stop:
		case <-time.After(wait):
		}
	}

	mgr.meta.Store(nil)
	mgr.lastErr.Store(&ErrReplicaStopped)
	if err := cmp.Or(polls.Unsubscribe(), mgr.nats.ShutdownJetStream()); err != nil {
		return err
	}
	<-ctx.Done() // stay connected, so that clients get an error that says why the stream has stopped
	return context.Cause(ctx)
}

// mustStopJetStream reports whether JetStream has to stop on this server: on request, or after a failed write, from which
// JetStream never recovers.
func (mgr *replicaManager) mustStopJetStream() bool {
	select {
	case <-mgr.stop:
		return true
	default:
	}
	return !mgr.nats.JetStreamEnabled() || slices.ContainsFunc(mgr.nats.Healthz(&server.HealthzOptions{Details: true}).Errors, func(e server.HealthzError) bool {
		return strings.Contains(e.Error, "write error")
	})
}

// reconcile does the next thing that the stream needs: creating it, copying in the previous stream's data, or updating its
// limits. It returns nil if the stream is healthy, and otherwise the current problem.
func (mgr *replicaManager) reconcile(ctx context.Context, nc *nats.Conn) error {
	var info server.StreamInfo
	if mgr.cfg.Replica.Voters > 1 && !mgr.nats.JetStreamIsCurrent() && mgr.meta.Load() == nil {
		return fmt.Errorf("%w: too few of them answer", errNotBuilt) // fail fast: JetStream cannot answer without a quorum
	}

	err := callJetStreamAPI(ctx, nc, streamAPISubject("STREAM.INFO", mgr.cfg.Mesh), nil, &info)
	switch {
	case err == nil && streamMetaOf(&info).Epoch == mgr.cfg.Replica.Epoch:
		return mgr.maintainStream(ctx, nc, &info)
	case err == nil && mgr.cfg.Replica.Voters == 1: // a single voter reuses the previous stream's files; only the metadata is outdated
		if err := rewindConsumers(ctx, nc, &info); err != nil {
			return err
		}
		return mgr.markStreamBuilt(ctx, nc, &info, []replicaReport{*mgr.report.Load()})
	case err == nil || hasJetStreamErrorCode(err, codeNotFound):
		mgr.meta.Store(nil)
	case mgr.meta.Load() != nil || !errors.Is(err, errNoAnswer):
		return err
	}

	// The current set of voters has no usable stream yet. Poll the voters to decide which one creates it.
	reports := mgr.pollVoters(ctx, nc)
	if errors.Is(err, errNoAnswer) && slices.ContainsFunc(reports, func(b replicaReport) bool { return b.Whole }) {
		return err // some voter has a complete stream, so do not delete it; wait for its leader election
	}
	builder, chooseErr := chooseVoterToCreateStream(reports, mgr.cfg.Replica.Voters, time.Since(mgr.began))
	if chooseErr != nil || builder != mgr.cfg.Name {
		return cmp.Or(chooseErr, errNotBuilt)
	}

	if !hasJetStreamErrorCode(err, codeNotFound) {
		if err := callJetStreamAPI(ctx, nc, streamAPISubject("STREAM.DELETE", mgr.cfg.Mesh), nil, nil); err != nil {
			return fmt.Errorf("delete the unfinished stream: %w", err)
		}
	}
	return mgr.buildStream(ctx, nc, reports)
}

// chooseVoterToCreateStream returns the voter that builds the new stream: the one with the best replica of an earlier stream. If no
// answering voter has a replica, all voters must have answered, because a missing one may have the only replica.
func chooseVoterToCreateStream(reports []replicaReport, voters int, waited time.Duration) (string, error) {
	errTooFew := fmt.Errorf("%w: %d of %d answer", errNotBuilt, len(reports), voters)
	if len(reports) <= voters/2 {
		return "", errTooFew
	}
	rank := func(b replicaReport) int { return map[bool]int{true: 1}[b.Old] }
	best := slices.MaxFunc(reports, func(a, b replicaReport) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Last, b.Last), cmp.Compare(a.Consumers, b.Consumers), cmp.Compare(b.Host, a.Host))
	})
	if len(reports) < voters && (!best.Old || waited < allVotersTimeout) {
		return "", errTooFew
	}
	return best.Host, nil
}

// pollVoters returns the reports of the voters that answer, including this one.
func (mgr *replicaManager) pollVoters(ctx context.Context, nc *nats.Conn) (reports []replicaReport) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	sub, err := nc.SubscribeSync(nc.NewInbox())
	if err != nil {
		return nil
	}
	defer sub.Unsubscribe() //nolint:errcheck // fails only if the connection is gone
	err = nc.PublishRequest(pollSubject, sub.Subject, nil)
	for err == nil && len(reports) < mgr.cfg.Replica.Voters {
		var m *nats.Msg
		var report replicaReport
		if m, err = sub.NextMsgWithContext(ctx); err == nil && json.Unmarshal(m.Data, &report) == nil {
			reports = append(reports, report)
		}
	}
	return reports
}

// streamSpecFor returns the configuration of the stream on the voters.
func (mgr *replicaManager) streamSpecFor(meta streamMeta, replicas int) streamSpec {
	spec := newStreamSpec(mgr.cfg.Mesh, mgr.cfg.Replica.Bounds, min(replicas, server.StreamMaxReplicas))
	text, _ := json.Marshal(meta) // cannot fail
	spec.MaxConsumers, spec.Metadata = maxConsumers, map[string]string{metaKey: string(text)}
	return spec
}

// buildStream creates the stream, with the messages and consumers of this voter's old replica if it has one. JetStream places
// replicas only on servers that it has seen, so absent voters get their replicas later.
func (mgr *replicaManager) buildStream(ctx context.Context, nc *nats.Conn, reports []replicaReport) error {
	if !mgr.report.Load().Old {
		meta := withVotersFromReports(streamMeta{Epoch: mgr.cfg.Replica.Epoch, ID: rand.Uint64()}, reports)
		if err := callJetStreamAPI(ctx, nc, streamAPISubject("STREAM.CREATE", mgr.cfg.Mesh), mgr.streamSpecFor(meta, len(reports)), nil); err != nil {
			return fmt.Errorf("create the stream: %w", err)
		}
		return errNotBuilt
	}

	err := mgr.dir.withOldStream(ctx, mgr.cfg, func(old *nats.Conn, info *server.StreamInfo) error {
		if err := rewindConsumers(ctx, old, info); err != nil {
			return err
		}
		unfinished := streamMetaOf(info)
		// Leave the new stream's "complete" marker unset until all data is in. The old value would count as valid if the
		// previous set of voters came back.
		unfinished.Epoch = ""
		if err := mgr.restoreFromSnapshot(ctx, old, nc, mgr.streamSpecFor(unfinished, len(reports))); err != nil {
			return err
		}
		if err := mgr.awaitRestored(ctx, old, nc, info); err != nil {
			return err
		}
		return mgr.markStreamBuilt(ctx, nc, info, reports)
	})
	if err != nil && !errors.Is(err, errNotBuilt) {
		return fmt.Errorf("carry the stream over to the new voters: %w", err)
	}
	if err == nil { // the old replica has vanished
		mgr.report.Store(mgr.inspectReplica(ctx))
	}
	return errNotBuilt
}

// markStreamBuilt records in the stream's metadata that all old data has been copied in, and that the stream belongs to the
// current voters. It never returns nil. Success is reported as errNotBuilt, because the stream stays closed to clients until
// the next reconcile.
func (mgr *replicaManager) markStreamBuilt(ctx context.Context, nc *nats.Conn, old *server.StreamInfo, reports []replicaReport) error {
	meta := withVotersFromReports(streamMetaOf(old).successor(mgr.cfg.Replica.Epoch, rand.Uint64(), old.State.LastSeq), reports)
	if err := callJetStreamAPI(ctx, nc, streamAPISubject("STREAM.UPDATE", mgr.cfg.Mesh), mgr.streamSpecFor(meta, len(reports)), nil); err != nil {
		return fmt.Errorf("finish the stream: %w", err)
	}
	mgr.cfg.Logger.Info("events: carried the stream over to the new voters", "events", old.State.Msgs, "consumers", old.State.Consumers)
	return errNotBuilt
}

func withVotersFromReports(meta streamMeta, reports []replicaReport) streamMeta {
	meta.Voters = slices.Clone(meta.Voters)
	for _, report := range reports {
		if !slices.Contains(meta.Voters, report.Host) {
			meta.Voters = append(meta.Voters, report.Host)
		}
	}
	return meta
}

// maintainStream does the routine work on a fully built stream. It opens the stream to clients. It deletes the previous
// stream's files once the local replica has caught up. Finally, it applies new age and size limits if the voters agree on
// them.
func (mgr *replicaManager) maintainStream(ctx context.Context, nc *nats.Conn, info *server.StreamInfo) error {
	meta, r := streamMetaOf(info), mgr.cfg.Replica
	mgr.meta.Store(&meta)
	if b := *mgr.report.Load(); !b.Whole {
		if local := mgr.localReplicaInfo(); local != nil && streamMetaOf(local).ID == meta.ID && (len(meta.From) == 0 || local.State.LastSeq >= meta.From[0].Seq) {
			if err := mgr.dir.markComplete(); err != nil {
				return err
			}
			mgr.report.Store(&replicaReport{Host: b.Host, Bounds: b.Bounds, Whole: true})
		}
	}

	// Change the bounds or add replicas only if a majority of the voters answers and agrees.
	boundsMatch := events.StreamBounds{Age: info.Config.MaxAge, Bytes: info.Config.MaxBytes} == r.Bounds
	if boundsMatch && info.Config.Replicas >= min(r.Voters, server.StreamMaxReplicas) {
		return nil
	}
	reports := mgr.pollVoters(ctx, nc)
	if slices.ContainsFunc(reports, func(b replicaReport) bool { return b.Bounds != r.Bounds }) {
		return ErrBoundsDiffer
	}
	if len(reports) <= r.Voters/2 || boundsMatch && len(reports) <= info.Config.Replicas {
		return nil
	}

	spec := mgr.streamSpecFor(withVotersFromReports(meta, reports), max(len(reports), info.Config.Replicas))
	if err := callJetStreamAPI(ctx, nc, streamAPISubject("STREAM.UPDATE", mgr.cfg.Mesh), spec, nil); err != nil {
		return fmt.Errorf("update the stream: %w", err)
	}
	return nil
}

// localReplicaInfo describes this server's replica; nil if it has none.
func (mgr *replicaManager) localReplicaInfo() *server.StreamInfo {
	account, err := mgr.nats.JszAccount(&server.JSzOptions{Account: mgr.cfg.Replica.account(), Streams: true, Config: true})
	if err != nil || len(account.Streams) == 0 || account.Streams[0].Config == nil {
		return nil
	}
	return &server.StreamInfo{Config: *account.Streams[0].Config, State: account.Streams[0].State}
}
