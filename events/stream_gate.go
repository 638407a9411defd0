package events

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/oklog/ulid/v2"
)

const (
	gateRoot = "_GANGLION"
	gateAPI  = "JS"   // stands for $JS
	gateFeed = "FEED" // stands for ganglion-stream.<mesh>
	gateBack = "BACK" // in the stream's account, before the reply subject of a request

	inboxRoot = "_INBOX" // of consumers
	ackRoot   = "_FED"   // of the answers to a host that feeds: _FED.<host>.…

	pullSubject = "$JS.API.CONSUMER.MSG.NEXT"

	// feedInfo, in place of an event's subject, asks for the stream's description.
	feedInfo = "info"
)

// gateSubject returns the prefix at which this server's gate gets one kind of request.
func (c *ServerConfig) gateSubject(kind string) string {
	return gateRoot + "." + c.Name + "." + kind + "."
}

// gate decides which messages of clients reach the stream's account. It passes on no header of a
// client. NATS permissions cannot do this: they look at neither reply subjects nor payloads.
type gate struct {
	mesh  string
	voted func(host string) bool
}

// consumerOperations are the operations of JetStream's API that only read the stream, or concern
// its consumers.
func consumerOperations() []string {
	return []string{
		"INFO", "STREAM.NAMES", "STREAM.LIST", "STREAM.INFO", "STREAM.MSG.GET", "DIRECT.GET",
		"CONSUMER.MSG.NEXT", "CONSUMER.INFO", "CONSUMER.NAMES", "CONSUMER.LIST", "CONSUMER.DELETE", "CONSUMER.PAUSE", "CONSUMER.UNPIN", "CONSUMER.RESET",
	}
}

// below reports whether a subject is root or begins with its tokens.
func below(subject, root string) bool { return subject == root || strings.HasPrefix(subject, root+".") }

// request returns the message to pass on for a reader's message to $JS.<subject>, or the reason to
// refuse it.
func (gate) request(subject string, data []byte) (*nats.Msg, error) {
	passed := &nats.Msg{Subject: "$JS." + subject, Data: data}
	switch {
	case below(subject, "ACK"), below(subject, "FC"):
		return passed, nil
	case below(subject, "API.CONSUMER.CREATE"), below(subject, "API.CONSUMER.DURABLE.CREATE"):
		return passed, checkConsumer(data)
	case slices.ContainsFunc(consumerOperations(), func(op string) bool { return below(subject, "API."+op) }):
		return passed, nil
	}
	return nil, errors.New("ganglion manages this stream: clients may read it and use consumers")
}

// checkConsumer refuses a consumer that delivers elsewhere than to an inbox, or that a change of
// the voters would lose.
func checkConsumer(request []byte) error {
	var r server.CreateConsumerRequest
	if err := json.Unmarshal(request, &r); err != nil {
		return fmt.Errorf("read the consumer's configuration: %w", err)
	}
	switch c := r.Config; {
	case c.DeliverSubject != "" && !strings.HasPrefix(c.DeliverSubject, inboxRoot+"."):
		return errors.New("the deliver subject must begin with " + inboxRoot + ".")
	case c.Direct || c.Sourcing:
		return errors.New("the stream cannot be the source of another one")
	case c.Replicas > 1 || c.Durable != "" && (c.Replicas != 0 || c.MemoryStorage):
		return errors.New("the consumer is kept on the disk of every voter: leave out its replicas and storage")
	}
	return nil
}

// feed returns the message to pass on for a host's message to ganglion-stream.<mesh>.<host>.<subject>,
// or the reason to refuse it.
func (g gate) feed(host, subject string, data []byte) (*nats.Msg, error) {
	if subject == feedInfo {
		return &nats.Msg{Subject: streamAPI("STREAM.INFO", g.mesh)}, nil
	}
	e, err := Parse(data)
	if err == nil {
		_, err = ulid.ParseStrict(e.ID)
	}
	if err != nil || len(data) > maxRecord || relativeSubject(e) != subject {
		return nil, fmt.Errorf("the message on %.200s is not a valid event", subject)
	}
	voter := g.voted(host)
	allows := func(pattern string) bool { return server.SubjectMatchesFilter(NATSSubject(g.mesh, e), pattern) }
	if e.Source != sourcePrefix+host || !server.IsValidPublishSubject(subject) || !slices.ContainsFunc(publishRights(g.mesh, host, voter), allows) {
		return nil, fmt.Errorf("host %s may not publish event %s on %.200s", host, e.ID, subject)
	}
	id := e.ID // two leaders may record one decision
	if !voter {
		id = host + "/" + id // or a host could have another's event dropped as a duplicate
	}
	return &nats.Msg{Subject: feedRoot + "." + g.mesh + "." + host + "." + subject, Header: storedHeader(id), Data: data}, nil
}

// serveGate passes clients' messages from outer, in their account, to inner, in the stream's.
func (k *keeper) serveGate(outer, inner *nats.Conn) error {
	g := gate{mesh: k.cfg.Mesh, voted: k.voted}
	api, feed := k.cfg.gateSubject(gateAPI), k.cfg.gateSubject(gateFeed)
	for prefix, handle := range map[string]nats.MsgHandler{
		api: func(m *nats.Msg) {
			if m.Reply == "" || strings.HasPrefix(m.Reply, inboxRoot+".") {
				passed, err := g.request(strings.TrimPrefix(m.Subject, api), m.Data)
				k.pass(inner, passed, err, m.Reply)
			}
		},
		feed: func(m *nats.Msg) {
			host, subject, _ := strings.Cut(strings.TrimPrefix(m.Subject, feed), ".")
			if strings.HasPrefix(m.Reply, ackRoot+"."+host+".") {
				passed, err := g.feed(host, subject, m.Data)
				k.pass(inner, passed, err, m.Reply)
			}
		},
	} {
		sub, err := outer.Subscribe(prefix+">", handle)
		if err == nil {
			err = sub.SetPendingLimits(-1, maxPending)
		}
		if err != nil {
			return err
		}
	}
	// An answer of the API has crossed accounts already, and nats-server does not export it again.
	back := k.cfg.gateSubject(gateBack)
	_, err := inner.Subscribe(back+">", func(m *nats.Msg) {
		if len(m.Data) > 0 { // else it says that nobody listens
			_ = inner.Publish(strings.TrimPrefix(m.Subject, back), m.Data)
		}
	})
	return err
}

// pass sends a message on, or answers why it does not. Errors of the connection end the keeper's
// session.
func (k *keeper) pass(inner *nats.Conn, m *nats.Msg, refused error, reply string) {
	var answer server.ApiResponse
	switch trouble := *k.trouble.Load(); {
	case k.meta.Load() == nil:
		if m != nil && (below(m.Subject, pullSubject) || below(m.Subject, "$JS.ACK")) {
			return // a client would take any answer for an event, or for a confirmation
		}
		if trouble == nil {
			trouble = errNotBuilt
		}
		answer.Error = &server.ApiError{Code: http.StatusServiceUnavailable, ErrCode: codeUnavailable, Description: trouble.Error()}
	case refused != nil:
		answer.Error = &server.ApiError{Code: http.StatusForbidden, ErrCode: codeForbidden, Description: refused.Error()}
	default:
		if m.Reply = reply; reply != "" && below(m.Subject, "$JS.API") && !below(m.Subject, pullSubject) && !below(m.Subject, "$JS.API.DIRECT") {
			m.Reply = k.cfg.gateSubject(gateBack) + reply
		}
		_ = inner.PublishMsg(m)
		return
	}
	if body, err := json.Marshal(answer); err == nil && reply != "" {
		_ = inner.Publish(reply, body)
	}
}
