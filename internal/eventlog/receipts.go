package eventlog

import (
	"context"
	"encoding/json"
	"maps"
	"strings"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// The NATS subjects on which servers acknowledge the events that they have received. Such an acknowledgement is called a
// receipt. The subjects lie outside of subjectRoot, so event subscribers do not see them.
const (
	receiptRoot           = "_RECEIPTS."
	subjectReceiptRequest = receiptRoot + "ask."    // followed by the name of the requesting host
	subjectReceipt        = receiptRoot + "for."    // followed by the name of the requesting host
	subjectRoutes         = receiptRoot + "routes." // followed by the id of a server that has a new route
)

const (
	// minRouteAge is how long a connection between two NATS servers must have been up before publishers are told that it
	// carries events. A younger one may still lack the other side's subscriptions, or be closed as a duplicate.
	minRouteAge = 2 * time.Second
	// routeCheckCount is how many times a server checks for a new route after a TLS handshake, once a second.
	routeCheckCount = 15
)

// deliveryAckRequest asks every NATS server to acknowledge the events sent so far. It follows those events on the same
// connection, so it reaches each server after them.
type deliveryAckRequest struct {
	Number uint64 `json:"number"` // request counter of this connection; 0 if a server announces a change unasked
	Seq    uint64 `json:"seq"`    // seq of the last event sent before the request
}

// deliveryAck is one NATS server's answer to a deliveryAckRequest.
type deliveryAck struct {
	Ask      deliveryAckRequest `json:"ask"`
	Server   string             `json:"server"`
	UptimeMS int64              `json:"uptime_ms"`
	Servers  int                `json:"servers"` // number of servers that the NATS cluster should have
	Routes   map[string]uint64  `json:"routes"`  // the id of the connection to each other server
}

// GiveReceipts runs the service that acknowledges events to their publishers, so that they can resend what this server has
// missed. It also tells its own clients when it has connected to another NATS server. The callback must return the expected
// size of the NATS cluster. Call GiveReceipts once the server is ready; it returns when ctx ends.
func (s *Server) GiveReceipts(ctx context.Context, servers func() int) {
	started := time.Now()
	state := func() deliveryAck {
		return deliveryAck{UptimeMS: time.Since(started).Milliseconds(), Servers: servers(), Routes: s.establishedRoutes()}
	}
	for retry := new(sleep.Backoff); ctx.Err() == nil; retry.Wait(ctx) {
		s.cfg.Logger.Debug("events: the server gives no receipts", "err", s.answerDeliveryAckRequests(ctx, state))
	}
}

// answerDeliveryAckRequests answers receipt requests on one in-process connection, until that connection breaks.
func (s *Server) answerDeliveryAckRequests(ctx context.Context, state func() deliveryAck) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	local := Upstream{Local: func() InProcess { return s }}
	nc, err := local.connect(ctx, cancel, s.cfg.Name+" receipts", func(error) {}) // ignore errors: a dropped receipt request is sent again
	if err != nil {
		return err
	}
	defer nc.Close()

	requests := make(chan *nats.Msg, subscriptionBuffer)
	if _, err := nc.ChanSubscribe(subjectReceiptRequest+"*", requests); err != nil {
		return err
	}

	send := func(subject string, r deliveryAck) {
		r.Server = nc.ConnectedServerName()
		b, _ := json.Marshal(r)    // numbers and names always encode
		_ = nc.Publish(subject, b) // fails only if the connection has broken, which also ends ctx
	}

	// After a handshake with another server, poll for a while and announce each change of the routes.
	var (
		announced  map[string]uint64
		handshakes uint64
		checksLeft int
		nextCheck  <-chan time.Time
	)
	for {
		if nextCheck == nil && checksLeft > 0 {
			nextCheck = time.After(time.Second)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case m := <-requests:
			if r := state(); json.Unmarshal(m.Data, &r.Ask) == nil {
				send(subjectReceipt+strings.TrimPrefix(m.Subject, subjectReceiptRequest), r)
			}
		case <-s.peers.handshakes.notifyWhenAbove(handshakes):
			handshakes, checksLeft = s.peers.handshakes.value(), routeCheckCount
		case <-nextCheck:
			nextCheck, checksLeft = nil, checksLeft-1
			if r := state(); !maps.Equal(r.Routes, announced) {
				announced = r.Routes
				send(subjectRoutes+nc.ConnectedServerId(), r)
			}
		}
	}
}

// establishedRoutes returns the ids of the routes that are at least minRouteAge old, by server name. Ids are never reused.
func (s *Server) establishedRoutes() map[string]uint64 {
	s.mu.Lock()
	ns := s.nats
	s.mu.Unlock()
	ids := map[string]uint64{}
	if ns == nil {
		return ids
	}
	list, err := ns.Routez(&server.RoutezOptions{})
	if err != nil {
		return ids
	}
	for _, r := range list.Routes {
		if time.Since(r.Start) >= minRouteAge {
			ids[r.RemoteName] = r.Rid
		}
	}
	return ids
}
