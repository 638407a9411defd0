package events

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

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	keeperLook   = 10 * time.Second // between checks of a stream that is well
	pollTimeout  = 2 * time.Second
	pollSubject  = "voters"
	maxConsumers = 256
	// awaitAll is how long the voters wait for one that may have a better replica.
	awaitAll = 10 * time.Second

	// The names of the keeper's connections, by which clientAuth knows them.
	keeperInner = "stream"
	keeperOuter = "gate"
)

// ErrReplicaStopped says that JetStream has ended on a server, which goes on without it.
var ErrReplicaStopped = errors.New("JetStream has stopped on this voter, which cannot write to its disk")

// ErrBoundsDiffer says that the voters are configured with different bounds. The stream keeps its own.
var ErrBoundsDiffer = errors.New("the voters differ in nats_stream_age or nats_stream_size")

var errNotBuilt = errors.New("the voters are building the stream")

// keeper builds the stream of an epoch together with the keepers of the other voters, keeps its
// configuration, and runs this server's gate.
type keeper struct {
	cfg   *ServerConfig
	dir   replicaDir
	nats  *server.Server
	began time.Time

	account  atomic.Pointer[server.Account]
	meta     atomic.Pointer[streamMeta] // of the finished stream; nil closes the gate
	ballot   atomic.Pointer[ballot]
	trouble  atomic.Pointer[error]
	stop     chan struct{}
	stopOnce sync.Once
}

// ballot is a keeper's answer to a poll.
type ballot struct {
	Host   string
	Bounds StreamBounds
	Whole  bool // it has seen the stream of this epoch finished
	// Old says that it has a replica of an earlier epoch, which ends at Last and has Consumers.
	Old       bool
	Last      uint64
	Consumers int
}

func newKeeper(cfg *ServerConfig) *keeper {
	k := &keeper{cfg: cfg, dir: replicaDir(cfg.Replica.Dir), stop: make(chan struct{})}
	k.trouble.Store(&errNotBuilt)
	return k
}

// register gives the keeper's own in-process connections their accounts and rights. It reports
// whether c is one of them.
func (k *keeper) register(c server.ClientAuthentication) bool {
	if addr := c.RemoteAddress(); k == nil || addr == nil || addr.Network() != "pipe" {
		return false
	}
	switch c.GetOpts().Name {
	case keeperInner:
		c.RegisterUser(&server.User{Account: k.account.Load()})
	case keeperOuter:
		c.RegisterUser(&server.User{})
	default:
		return false
	}
	return true
}

// voted reports whether a host may feed a leader's events. A former voter's recorder still has some.
func (k *keeper) voted(host string) bool {
	meta := k.meta.Load()
	return meta != nil && slices.Contains(meta.Voters, host) || k.cfg.Voter(host, nil)
}

// start runs the keeper beside a server. The returned function ends it, and waits for that.
func (k *keeper) start(ctx context.Context, ns *server.Server) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { k.run(ctx, ns) })
	return func() {
		cancel()
		running.Wait()
	}
}

// run works until ctx ends. It stops JetStream when asked to, or after a failed write.
func (k *keeper) run(ctx context.Context, ns *server.Server) {
	k.nats, k.began = ns, time.Now()
	if account, err := ns.LookupAccount(k.cfg.Replica.account()); err == nil {
		k.account.Store(account)
	}
	k.ballot.Store(k.measure(ctx))
	if local := k.local(); local != nil && k.ballot.Load().Whole {
		k.meta.Store(new(metaOf(local))) // a replica can be read without a leader
	}
	for ctx.Err() == nil {
		if err := k.session(ctx); ctx.Err() == nil {
			k.cfg.Logger.Warn("events: the keeper of the stream lost its connection", "err", err)
			pause.For(ctx, time.Second)
		}
	}
}

// measure returns this voter's ballot at the start.
func (k *keeper) measure(ctx context.Context) *ballot {
	b := &ballot{Host: k.cfg.Name, Bounds: k.cfg.Replica.Bounds, Whole: k.dir.whole()}
	err := errSilent
	for errors.Is(err, errSilent) { // an overloaded host must not deny its replica
		err = k.dir.openOld(ctx, k.cfg, func(_ *nats.Conn, info *server.StreamInfo) error {
			b.Old, b.Last, b.Consumers = true, info.State.LastSeq, info.State.Consumers
			return nil
		})
	}
	if err != nil && ctx.Err() == nil {
		k.cfg.Logger.Warn("events: this voter's replica of the earlier stream cannot be read", "err", err)
	}
	return b
}

// connectInProcess returns a connection that calls cancel when it closes. Its inboxes are not
// those of consumers, whom they would reach.
func connectInProcess(ns *server.Server, name string, cancel context.CancelCauseFunc) (*nats.Conn, error) {
	return nats.Connect("", nats.InProcessServer(ns), nats.Name(name), nats.NoReconnect(), nats.Timeout(confirmTimeout), nats.CustomInboxPrefix("_KEEPER"),
		nats.ClosedHandler(func(nc *nats.Conn) { cancel(closedErr(nc)) }),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})) // a dropped request times out at its sender
}

// session serves the gate and tends the stream until a connection breaks.
func (k *keeper) session(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	inner, err := connectInProcess(k.nats, keeperInner, cancel)
	if err != nil {
		return err
	}
	defer inner.Close()
	outer, err := connectInProcess(k.nats, keeperOuter, cancel)
	if err != nil {
		return err
	}
	defer outer.Close()
	polls, err := inner.Subscribe(pollSubject, func(m *nats.Msg) {
		if body, err := json.Marshal(k.ballot.Load()); err == nil {
			_ = m.Respond(body) // the poll times out
		}
	})
	if err = cmp.Or(err, k.serveGate(outer, inner)); err != nil {
		return err
	}
	for hurry := 100 * time.Millisecond; !k.broken(); hurry = min(2*hurry, 2*time.Second) {
		err := k.tend(ctx, inner)
		k.trouble.Store(&err)
		wait := pause.Tick(keeperLook)
		if k.meta.Load() == nil || !k.ballot.Load().Whole || errors.Is(err, errSilent) || hasCode(err, codeUnavailable) {
			wait = hurry
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-k.stop:
		case <-time.After(wait):
		}
	}
	k.meta.Store(nil)
	k.trouble.Store(&ErrReplicaStopped)
	if err := cmp.Or(polls.Unsubscribe(), k.nats.ShutdownJetStream()); err != nil {
		return err
	}
	<-ctx.Done() // the gate says why
	return context.Cause(ctx)
}

// broken reports whether JetStream is to stop on this server. It never recovers from a failed write.
func (k *keeper) broken() bool {
	select {
	case <-k.stop:
		return true
	default:
	}
	return !k.nats.JetStreamEnabled() || slices.ContainsFunc(k.nats.Healthz(&server.HealthzOptions{Details: true}).Errors, func(e server.HealthzError) bool {
		return strings.Contains(e.Error, "write error")
	})
}

// tend takes one step towards a finished stream with the configured bounds, and returns what is amiss.
func (k *keeper) tend(ctx context.Context, nc *nats.Conn) error {
	var info server.StreamInfo
	if k.cfg.Replica.Voters > 1 && !k.nats.JetStreamIsCurrent() && k.meta.Load() == nil {
		return fmt.Errorf("%w: too few of them answer", errNotBuilt) // a request would only time out
	}
	err := callAPI(ctx, nc, streamAPI("STREAM.INFO", k.cfg.Mesh), nil, &info)
	switch {
	case err == nil && metaOf(&info).Epoch == k.cfg.Replica.Epoch:
		return k.maintain(ctx, nc, &info)
	case err == nil && k.cfg.Replica.Voters == 1: // replicaDir.prepare has moved it here
		if err := rewindConsumers(ctx, nc, &info); err != nil {
			return err
		}
		return k.finish(ctx, nc, &info, []ballot{*k.ballot.Load()})
	case err == nil || hasCode(err, codeNotFound):
		k.meta.Store(nil)
	case k.meta.Load() != nil || !errors.Is(err, errSilent):
		return err
	}
	ballots := k.poll(ctx, nc)
	if errors.Is(err, errSilent) && slices.ContainsFunc(ballots, func(b ballot) bool { return b.Whole }) {
		return err // it lacks a leader; any other silent stream is the remains of a failed restore
	}
	builder, err2 := chooseBuilder(ballots, k.cfg.Replica.Voters, time.Since(k.began))
	if err2 != nil || builder != k.cfg.Name {
		return cmp.Or(err2, errNotBuilt)
	}
	if !hasCode(err, codeNotFound) {
		if err := callAPI(ctx, nc, streamAPI("STREAM.DELETE", k.cfg.Mesh), nil, nil); err != nil {
			return fmt.Errorf("delete the unfinished stream: %w", err)
		}
	}
	return k.build(ctx, nc, ballots)
}

// chooseBuilder returns the voter with the best replica of an earlier stream. Without one, all voters
// must have answered: a silent one may have the only replica.
func chooseBuilder(ballots []ballot, voters int, waited time.Duration) (string, error) {
	few := fmt.Errorf("%w: %d of %d answer", errNotBuilt, len(ballots), voters)
	if len(ballots) <= voters/2 {
		return "", few
	}
	rank := func(b ballot) int { return map[bool]int{true: 1}[b.Old] }
	best := slices.MaxFunc(ballots, func(a, b ballot) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Last, b.Last), cmp.Compare(a.Consumers, b.Consumers), cmp.Compare(b.Host, a.Host))
	})
	if len(ballots) < voters && (!best.Old || waited < awaitAll) {
		return "", few
	}
	return best.Host, nil
}

// poll returns the ballots of the voters that answer, this one included.
func (k *keeper) poll(ctx context.Context, nc *nats.Conn) (ballots []ballot) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	sub, err := nc.SubscribeSync(nc.NewInbox())
	if err != nil {
		return nil
	}
	defer sub.Unsubscribe() //nolint:errcheck // fails only if the connection is gone
	err = nc.PublishRequest(pollSubject, sub.Subject, nil)
	for err == nil && len(ballots) < k.cfg.Replica.Voters {
		var m *nats.Msg
		var b ballot
		if m, err = sub.NextMsgWithContext(ctx); err == nil && json.Unmarshal(m.Data, &b) == nil {
			ballots = append(ballots, b)
		}
	}
	return ballots
}

// spec returns the configuration of the stream on the voters.
func (k *keeper) spec(meta streamMeta, replicas int) streamSpec {
	spec := newStreamSpec(k.cfg.Mesh, k.cfg.Replica.Bounds, min(replicas, server.StreamMaxReplicas))
	text, _ := json.Marshal(meta) // cannot fail
	spec.MaxConsumers, spec.Metadata = maxConsumers, map[string]string{metaKey: string(text)}
	return spec
}

// build makes the stream, with the messages and consumers of this voter's old replica if it has one.
// JetStream places replicas only on servers that it has met, so absent voters get theirs later.
func (k *keeper) build(ctx context.Context, nc *nats.Conn, ballots []ballot) error {
	if !k.ballot.Load().Old {
		meta := withVoters(streamMeta{Epoch: k.cfg.Replica.Epoch, ID: rand.Uint64()}, ballots)
		if err := callAPI(ctx, nc, streamAPI("STREAM.CREATE", k.cfg.Mesh), k.spec(meta, len(ballots)), nil); err != nil {
			return fmt.Errorf("create the stream: %w", err)
		}
		return errNotBuilt
	}
	err := k.dir.openOld(ctx, k.cfg, func(old *nats.Conn, info *server.StreamInfo) error {
		if err := rewindConsumers(ctx, old, info); err != nil {
			return err
		}
		unfinished := metaOf(info)
		unfinished.Epoch = "" // an earlier set of voters may come back
		if err := k.restore(ctx, old, nc, k.spec(unfinished, len(ballots))); err != nil {
			return err
		}
		if err := k.awaitRestored(ctx, old, nc, info); err != nil {
			return err
		}
		return k.finish(ctx, nc, info, ballots)
	})
	if err != nil && !errors.Is(err, errNotBuilt) {
		return fmt.Errorf("carry the stream over to the new voters: %w", err)
	}
	if err == nil { // the old replica has vanished
		k.ballot.Store(k.measure(ctx))
	}
	return errNotBuilt
}

// finish marks a stream that has the content of old as that of this epoch. It returns errNotBuilt,
// because only the next look opens the gate.
func (k *keeper) finish(ctx context.Context, nc *nats.Conn, old *server.StreamInfo, ballots []ballot) error {
	meta := withVoters(metaOf(old).successor(k.cfg.Replica.Epoch, rand.Uint64(), old.State.LastSeq), ballots)
	if err := callAPI(ctx, nc, streamAPI("STREAM.UPDATE", k.cfg.Mesh), k.spec(meta, len(ballots)), nil); err != nil {
		return fmt.Errorf("finish the stream: %w", err)
	}
	k.cfg.Logger.Info("events: carried the stream over to the new voters", "events", old.State.Msgs, "consumers", old.State.Consumers)
	return errNotBuilt
}

func withVoters(meta streamMeta, ballots []ballot) streamMeta {
	meta.Voters = slices.Clone(meta.Voters)
	for _, b := range ballots {
		if !slices.Contains(meta.Voters, b.Host) {
			meta.Voters = append(meta.Voters, b.Host)
		}
	}
	return meta
}

// maintain opens the gate for a finished stream, drops the old replica once the new one has caught
// up, and applies the bounds on which the voters agree.
func (k *keeper) maintain(ctx context.Context, nc *nats.Conn, info *server.StreamInfo) error {
	meta, r := metaOf(info), k.cfg.Replica
	k.meta.Store(&meta)
	if b := *k.ballot.Load(); !b.Whole {
		if local := k.local(); local != nil && metaOf(local).ID == meta.ID && (len(meta.From) == 0 || local.State.LastSeq >= meta.From[0].Seq) {
			if err := k.dir.markWhole(); err != nil {
				return err
			}
			k.ballot.Store(&ballot{Host: b.Host, Bounds: b.Bounds, Whole: true})
		}
	}
	bounded := StreamBounds{info.Config.MaxAge, info.Config.MaxBytes} == r.Bounds
	if bounded && info.Config.Replicas >= min(r.Voters, server.StreamMaxReplicas) {
		return nil
	}
	ballots := k.poll(ctx, nc)
	if slices.ContainsFunc(ballots, func(b ballot) bool { return b.Bounds != r.Bounds }) {
		return ErrBoundsDiffer
	}
	if len(ballots) <= r.Voters/2 || bounded && len(ballots) <= info.Config.Replicas {
		return nil
	}
	spec := k.spec(withVoters(meta, ballots), max(len(ballots), info.Config.Replicas))
	if err := callAPI(ctx, nc, streamAPI("STREAM.UPDATE", k.cfg.Mesh), spec, nil); err != nil {
		return fmt.Errorf("update the stream: %w", err)
	}
	return nil
}

// local describes this server's replica; nil if it has none.
func (k *keeper) local() *server.StreamInfo {
	account, err := k.nats.JszAccount(&server.JSzOptions{Account: k.cfg.Replica.account(), Streams: true, Config: true})
	if err != nil || len(account.Streams) == 0 || account.Streams[0].Config == nil {
		return nil
	}
	return &server.StreamInfo{Config: *account.Streams[0].Config, State: account.Streams[0].State}
}
