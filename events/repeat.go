package events

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	// askDelay gathers a burst of events under one ask. The vitals of an idle host wait longer.
	askDelay, askDelayIdle = time.Second, 10 * time.Minute
	// repeatMax is how many events are sent again after a cut, at most.
	repeatMax = 10_000
	// repeatBeforeStart bounds what a server is owed from before its start. It covers a reboot
	// of a voter; the subscribers of a server that was off for longer were away themselves.
	repeatBeforeStart = 10 * time.Minute
)

// repeater is the state with which a sender repeats the events that a server of the mesh has
// missed. The zero value does nothing.
type repeater struct {
	spread   *spread
	receipts chan *nats.Msg
	askDue   alarm
	due      alarm // of the next batch

	gaps       map[string]*path // that the present run fills; nil: there is no run
	next, last uint64           // of that run
}

// followReceipts subscribes to the receipts, and learns the paths of the connection. A server of
// an earlier release gives none: the ledger then stays as it is, for the next connection.
func (s *sender) followReceipts(ctx context.Context) error {
	receipts := make(chan *nats.Msg, 64)
	for _, subject := range []string{subjectReceipt + s.cfg.Recorder.host, subjectRoutes + s.nc.ConnectedServerId()} {
		if _, err := s.nc.ChanSubscribe(subject, receipts); err != nil {
			return fmt.Errorf("subscribe to receipts: %w", err)
		}
		if err := flush(ctx, s.nc); err != nil {
			return err
		}
		if refused, err := s.refused.take(ctx, s.nc); err != nil || len(refused) > 0 {
			return err
		}
	}
	s.repeater.receipts = receipts
	first := rand.Uint64N(1 << 52)
	s.repeater.spread = &spread{ledger: s.ledger, own: s.nc.ConnectedServerName(), asked: first, stale: first}
	if err := s.ask(); err != nil {
		return err
	}
	for silent := time.After(connectTimeout); s.repeater.spread.paths == nil; {
		select {
		case m := <-receipts:
			s.hear(m)
		case <-silent: // the next receipt finds a gap, which only means duplicates
			return nil
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// askAfter plans the ask that follows a batch of new events.
func (s *sender) askAfter(batch []outgoing) {
	if s.repeater.spread == nil {
		return
	}
	delay := askDelayIdle
	if !onlyVitals(batch) {
		delay = askDelay
	}
	s.repeater.askDue.within(delay)
}

func onlyVitals(batch []outgoing) bool {
	return !slices.ContainsFunc(batch, func(o outgoing) bool { return o.kind != HostVitals{}.EventType() })
}

// ask requests a receipt from every server.
func (s *sender) ask() error {
	s.repeater.askDue = alarm{}
	b, _ := json.Marshal(s.repeater.spread.ask(s.next - 1)) // numbers always encode
	if err := s.nc.Publish(subjectAsk+s.cfg.Recorder.host, b); err != nil {
		return fmt.Errorf("ask for receipts: %w", err)
	}
	return nil
}

// hear takes a receipt.
func (s *sender) hear(m *nats.Msg) {
	r := &s.repeater
	var got receipt
	if json.Unmarshal(m.Data, &got) != nil {
		return
	}
	if got.Server == r.spread.own {
		s.cutOff = 1+len(got.Routes) <= got.Servers/2
		s.showConfirmed()
	}
	if r.spread.hear(got, s.next-1, time.Now()) {
		r.askDue.within(askDelay)
		s.planRepeat()
	} else if r.spread.answered(got.Ask.Seq) && !s.idle() {
		s.saveLedger()
	}
}

// planRepeat begins a run soon, if a server lacks events. The wait lets the subscribers of that
// server reconnect, and its jitter spreads the hosts.
func (s *sender) planRepeat() {
	if r := &s.repeater; r.gaps == nil && len(r.spread.gaps()) > 0 {
		r.due.within(s.cfg.Settle + rand.N(s.cfg.Settle/2+1))
	}
}

// repeat sends one batch of the events that a server lacks.
func (s *sender) repeat(ctx context.Context) error {
	r := &s.repeater
	r.due = alarm{}
	if r.gaps == nil {
		s.beginRepeat()
	}
	if r.next <= r.last {
		done, batch, err := s.send(ctx, r.next, r.last, min(s.speed.size, oldBatch), func(outgoing) bool { return true })
		if err != nil {
			return err
		}
		s.hold(batch)
		r.next = done + 1
		r.due.within(oldRest)
		return nil
	}
	r.spread.filled(r.gaps)
	r.gaps = nil
	s.planRepeat()
	return s.ask()
}

// beginRepeat makes one run of all gaps.
func (s *sender) beginRepeat() {
	r := &s.repeater
	r.gaps, r.next, r.last = r.spread.gaps(), s.next, 0
	for name, p := range r.gaps {
		first := s.ledger.taken(name) + 1
		if !p.started.IsZero() {
			since, _ := s.cfg.Recorder.Since(p.started.Add(-repeatBeforeStart)) // 0 on an error, which send then reports
			first = max(first, since)
		}
		r.next, r.last = min(r.next, first), max(r.last, p.gapEnd)
	}
	if r.next > r.last {
		return
	}
	if r.last-r.next >= repeatMax {
		s.cfg.Logger.Warn("events: too many to send again after a cut; ganglion events has the older ones", "from", r.next, "to", r.last-repeatMax)
		r.next = r.last - repeatMax + 1
	}
	s.cfg.Logger.Info("events: sending again what NATS servers may have missed", "servers", slices.Sorted(maps.Keys(r.gaps)), "from", r.next, "to", r.last)
}
