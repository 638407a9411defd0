package eventlog

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/events"
)

const (
	// How long a publisher waits before it asks the servers to acknowledge its events, so that one request covers a whole
	// burst. The longer delay applies if it has sent only routine host.vitals events.
	receiptDelay, receiptDelayIdle = time.Second, 10 * time.Minute
	// repeatMax is the largest number of events that are sent again after a network partition.
	repeatMax = 10_000
	// repeatBeforeStart is how far back events are resent to a NATS server that has restarted, counted from its start. It is
	// long enough to cover a reboot. After a longer outage, that server's subscribers count as having been offline, and
	// offline subscribers are not owed old events.
	repeatBeforeStart = 10 * time.Minute
)

// missedEventResender is a sender's state for resending the events that an embedded server has missed. The zero value does
// nothing.
type missedEventResender struct {
	tracker    *deliveryTracker
	receipts   chan *nats.Msg
	requestDue deadlineTimer
	due        deadlineTimer // when to resend the next batch

	gaps       map[string]*serverDeliveryState // the servers whose missed events are being resent, by name; nil between resends
	next, last uint64                          // range of seqs that remain to be resent
}

// subscribeToDeliveryAcks sets up delivery tracking on a new connection. It subscribes to the servers' acknowledgements, and learns
// which servers this connection reaches. Servers of older releases send none. The record of missed events is then left as it
// is, for a later connection to act on.
func (s *eventSender) subscribeToDeliveryAcks(ctx context.Context) error {
	receipts := make(chan *nats.Msg, 64)
	for _, subject := range []string{subjectReceipt + s.cfg.Recorder.host, subjectRoutes + s.nc.ConnectedServerId()} {
		if _, err := s.nc.ChanSubscribe(subject, receipts); err != nil {
			return fmt.Errorf("subscribe to receipts: %w", err)
		}
		if err := flushAndWait(ctx, s.nc); err != nil {
			return err
		}
		if refused, err := s.refused.takeViolations(ctx, s.nc); err != nil || len(refused) > 0 {
			return err
		}
	}

	s.repeater.receipts = receipts
	first := rand.Uint64N(1 << 52)
	s.repeater.tracker = &deliveryTracker{ledger: s.ledger, connectedServer: s.nc.ConnectedServerName(), lastRequest: first, staleUpTo: first}
	if err := s.requestDeliveryAcks(); err != nil {
		return err
	}

	// Wait for the connected server's first acknowledgement, which lists the other servers that it can reach.
	for silent := time.After(connectTimeout); s.repeater.tracker.servers == nil; {
		select {
		case m := <-receipts:
			s.handleDeliveryAck(m)
		case <-silent: // no answer: publish anyway; at worst, some events are later sent twice
			return nil
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// scheduleDeliveryAckRequest arranges for the servers to be asked, after a delay, whether they got a batch that was just sent.
func (s *eventSender) scheduleDeliveryAckRequest(batch []outgoingEvent) {
	if s.repeater.tracker == nil {
		return
	}
	delay := receiptDelayIdle
	if !hasOnlyVitalsEvents(batch) {
		delay = receiptDelay
	}
	s.repeater.requestDue.fireWithin(delay)
}

func hasOnlyVitalsEvents(batch []outgoingEvent) bool {
	return !slices.ContainsFunc(batch, func(o outgoingEvent) bool { return o.kind != events.HostVitals{}.EventType() })
}

// requestDeliveryAcks asks every NATS server to acknowledge the events sent so far.
func (s *eventSender) requestDeliveryAcks() error {
	s.repeater.requestDue = deadlineTimer{}
	b, _ := json.Marshal(s.repeater.tracker.nextAckRequest(s.next - 1)) // numbers always encode
	if err := s.nc.Publish(subjectReceiptRequest+s.cfg.Recorder.host, b); err != nil {
		return fmt.Errorf("ask for receipts: %w", err)
	}
	return nil
}

// handleDeliveryAck processes a NATS server's acknowledgement. If the connections between servers have changed, events may have
// been missed, so it schedules a resend. Otherwise it saves the delivery progress once all servers have answered.
func (s *eventSender) handleDeliveryAck(m *nats.Msg) {
	r := &s.repeater
	var got deliveryAck
	if json.Unmarshal(m.Data, &got) != nil {
		return
	}
	if got.Server == r.tracker.connectedServer {
		s.inMinority = 1+len(got.Routes) <= got.Servers/2
		s.updateProgress()
	}
	if r.tracker.applyAck(got, s.next-1, time.Now()) {
		r.requestDue.fireWithin(receiptDelay)
		s.scheduleResend()
	} else if r.tracker.allAnswered(got.Ask.Seq) && !s.canSaveDeliveryStateLater() {
		s.saveDeliveryState()
	}
}

// scheduleResend schedules a resend run if a server lacks events. The delay lets that server's subscribers reconnect, and
// its jitter keeps the hosts from resending all at once.
func (s *eventSender) scheduleResend() {
	if r := &s.repeater; r.gaps == nil && len(r.tracker.serversMissingEvents()) > 0 {
		r.due.fireWithin(s.cfg.Settle + rand.N(s.cfg.Settle/2+1))
	}
}

// resendMissedBatch sends one batch of the events that a server lacks.
func (s *eventSender) resendMissedBatch(ctx context.Context) error {
	r := &s.repeater
	r.due = deadlineTimer{}
	if r.gaps == nil {
		s.beginResend()
	}

	if r.next <= r.last {
		done, batch, err := s.send(ctx, r.next, r.last, min(s.pacer.size, resendBatchBytes), func(outgoingEvent) bool { return true })
		if err != nil {
			return err
		}
		s.queueRefusedEventsForRetry(batch)
		r.next = done + 1
		r.due.fireWithin(resendPause)
		return nil
	}

	// All missed events have been resent. Ask the servers to confirm that they now have them.
	r.tracker.markMissedEventsResent(r.gaps)
	r.gaps = nil
	s.scheduleResend()
	return s.requestDeliveryAcks()
}

// beginResend starts a resend run over one seq range that covers the gaps of all servers.
func (s *eventSender) beginResend() {
	r := &s.repeater
	r.gaps, r.next, r.last = r.tracker.serversMissingEvents(), s.next, 0
	for name, p := range r.gaps {
		first := s.ledger.receivedUpTo(name) + 1
		if !p.started.IsZero() {
			since, _ := s.cfg.Recorder.Since(p.started.Add(-repeatBeforeStart)) // ignore a read error here, because sending the batch reports it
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
