package events

import (
	"context"
	"encoding/json"
	"maps"
	"strings"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// The subjects of receipts. They are outside of subjectRoot, so no subscriber of events sees them.
const (
	receiptRoot    = "_RECEIPTS."
	subjectAsk     = receiptRoot + "ask."    // and the host that asks
	subjectReceipt = receiptRoot + "for."    // and the host that has asked
	subjectRoutes  = receiptRoot + "routes." // and the id of a server that has a new route
)

const (
	// routeMature is the age from which a route counts. A younger one may lack the subscriptions
	// of its other end, or be closed as a duplicate.
	routeMature = 2 * time.Second
	// routeLooks is how often a server looks for a new route after a handshake, once a second.
	routeLooks = 15
)

// receiptAsk is a publisher's request for a receipt from every server. It travels behind the events.
type receiptAsk struct {
	Number uint64 `json:"number"` // rises on one connection; 0 in a receipt that nobody has asked for
	Seq    uint64 `json:"seq"`    // the last event before the request
}

// receipt is the answer of one server to an ask.
type receipt struct {
	Ask      receiptAsk        `json:"ask"`
	Server   string            `json:"server"`
	UptimeMS int64             `json:"uptime_ms"`
	Servers  int               `json:"servers"` // how many the cluster should have
	Routes   map[string]uint64 `json:"routes"`  // the id of the connection to each other server
}

// GiveReceipts answers the publishers that ask which servers have got their events, and notifies
// those of this server of each new route. servers returns how many servers the cluster should
// have. Call it once the server is ready; it returns when ctx ends.
func (s *Server) GiveReceipts(ctx context.Context, servers func() int) {
	started := time.Now()
	state := func() receipt {
		return receipt{UptimeMS: time.Since(started).Milliseconds(), Servers: servers(), Routes: s.matureRoutes()}
	}
	for retry := new(pause.Backoff); ctx.Err() == nil; retry.Wait(ctx) {
		s.cfg.Logger.Debug("events: the server gives no receipts", "err", s.giveReceipts(ctx, state))
	}
}

// giveReceipts serves one connection, until it breaks.
func (s *Server) giveReceipts(ctx context.Context, state func() receipt) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	own := Upstream{Local: func() InProcess { return s }}
	nc, err := own.connect(ctx, cancel, s.cfg.Name+" receipts", func(error) {}) // a dropped ask is made again
	if err != nil {
		return err
	}
	defer nc.Close()
	asks := make(chan *nats.Msg, heardAhead)
	if _, err := nc.ChanSubscribe(subjectAsk+"*", asks); err != nil {
		return err
	}
	send := func(subject string, r receipt) {
		r.Server = nc.ConnectedServerName()
		b, _ := json.Marshal(r)    // numbers and names always encode
		_ = nc.Publish(subject, b) // fails only with the connection, which ends ctx
	}
	var (
		announced  map[string]uint64
		handshakes uint64
		looks      int
		look       <-chan time.Time
	)
	for {
		if look == nil && looks > 0 {
			look = time.After(time.Second)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case m := <-asks:
			if r := state(); json.Unmarshal(m.Data, &r.Ask) == nil {
				send(subjectReceipt+strings.TrimPrefix(m.Subject, subjectAsk), r)
			}
		case <-s.peers.handshakes.above(handshakes):
			handshakes, looks = s.peers.handshakes.level(), routeLooks
		case <-look:
			look, looks = nil, looks-1
			if r := state(); !maps.Equal(r.Routes, announced) {
				announced = r.Routes
				send(subjectRoutes+nc.ConnectedServerId(), r)
			}
		}
	}
}

// matureRoutes returns the id of the connection to each other server. No id is used twice.
func (s *Server) matureRoutes() map[string]uint64 {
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
		if time.Since(r.Start) >= routeMature {
			ids[r.RemoteName] = r.Rid
		}
	}
	return ids
}
