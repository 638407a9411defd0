package eventlog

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

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

const (
	proxySubjectRoot    = "_GANGLION"
	proxyAPIToken       = "JS"   // subject token to which clients' $JS requests are mapped
	proxyAnonymousToken = "ANON" // takes the place of proxyAPIToken for clients without credentials
	proxyUploadToken    = "FEED" // subject token to which ganglion-stream.<mesh> messages are mapped
	proxyReplyToken     = "BACK" // prefixed to a request's reply subject inside the stream's account

	inboxRoot = "_INBOX" // prefix of consumers' inboxes
	ackRoot   = "_FED"   // prefix of the acks for a host that writes events to the stream: _FED.<host>.…

	pullSubject = "$JS.API.CONSUMER.MSG.NEXT"

	// streamInfoSuffix is a special subject suffix. A host that writes events to the stream uses it to request the stream's status
	// instead.
	streamInfoSuffix = "info"
)

// proxySubjectPrefix returns the internal subject prefix for one kind of request. Clients' JetStream requests are redirected to it,
// so that this server's filtering proxy can check them first.
func (c *ServerConfig) proxySubjectPrefix(requestKind string) string {
	return proxySubjectRoot + "." + c.Name + "." + requestKind + "."
}

// jetStreamFilterProxy is a filtering proxy between clients and the JetStream stream. It checks each message and strips its headers.
// NATS permissions cannot do this, because they look at neither reply subjects nor payloads.
type jetStreamFilterProxy struct {
	mesh         string
	isOrWasVoter func(host string) bool
}

// readOperations are the operations of JetStream's API that change nothing and concern no single consumer.
func readOperations() []string {
	return []string{"INFO", "STREAM.NAMES", "STREAM.LIST", "STREAM.INFO", "STREAM.MSG.GET", "DIRECT.GET", "CONSUMER.NAMES", "CONSUMER.LIST"}
}

// consumerOperations are the operations of JetStream's API on one existing consumer. Their subjects end in the names of the
// stream and of the consumer.
func consumerOperations() []string {
	return []string{"CONSUMER.MSG.NEXT", "CONSUMER.INFO", "CONSUMER.DELETE", "CONSUMER.PAUSE", "CONSUMER.UNPIN", "CONSUMER.RESET"}
}

// createOperations are the operations of JetStream's API that create or update a consumer.
func createOperations() []string { return []string{"CONSUMER.CREATE", "CONSUMER.DURABLE.CREATE"} }

// cutOperation reports whether a message to $JS.<subject> asks for one of the operations, and returns the tokens that follow it.
func cutOperation(subject string, operations []string) (arguments []string, ok bool) {
	for _, op := range operations {
		if hasSubjectPrefix(subject, "API."+op) {
			return strings.Split(strings.TrimPrefix(subject, "API."+op), ".")[1:], true
		}
	}
	return nil, false
}

// hasSubjectPrefix reports whether a NATS subject equals root or begins with root and a dot.
func hasSubjectPrefix(subject, root string) bool {
	return subject == root || strings.HasPrefix(subject, root+".")
}

// filterReaderRequest checks a reader's message to $JS.<subject>. It returns the message to forward, or the reason to refuse it.
func (jetStreamFilterProxy) filterReaderRequest(subject string, data []byte) (*nats.Msg, error) {
	passed := &nats.Msg{Subject: "$JS." + subject, Data: data}
	if _, ok := cutOperation(subject, createOperations()); ok {
		return passed, checkConsumerRequest(data)
	}
	if _, ok := cutOperation(subject, append(readOperations(), consumerOperations()...)); ok || isAckOrFlowControl(subject) {
		return passed, nil
	}
	return nil, errors.New("ganglion manages this stream: clients may read it and use consumers")
}

// isAckOrFlowControl reports whether a message to $JS.<subject> answers a consumer's delivery.
func isAckOrFlowControl(subject string) bool {
	return hasSubjectPrefix(subject, "ACK") || hasSubjectPrefix(subject, "FC")
}

// checkConsumerRequest validates a request to create a consumer. It refuses a consumer that delivers to anything but an inbox, or
// that would be lost when the set of voters changes.
func checkConsumerRequest(request []byte) error {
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

// filterHostPublish checks a host's message to ganglion-stream.<mesh>.<host>.<subject>. It returns the message to forward, or the
// reason to refuse it.
func (p jetStreamFilterProxy) filterHostPublish(host, subject string, data []byte) (*nats.Msg, error) {
	if subject == streamInfoSuffix {
		return &nats.Msg{Subject: streamAPISubject("STREAM.INFO", p.mesh)}, nil
	}

	e, err := events.Parse(data)
	if err == nil {
		_, err = ulid.ParseStrict(e.ID)
	}
	if err != nil || len(data) > maxRecord || subjects.RelativeSubject(e) != subject {
		return nil, fmt.Errorf("the message on %.200s is not a valid event", subject)
	}

	voter := p.isOrWasVoter(host)
	allows := func(pattern string) bool {
		return server.SubjectMatchesFilter(subjects.NATSSubject(p.mesh, e), pattern)
	}
	if e.Source != events.SourcePrefix+host || !server.IsValidPublishSubject(subject) || !slices.ContainsFunc(publishRights(p.mesh, host, voter), allows) {
		return nil, fmt.Errorf("host %s may not publish event %s on %.200s", host, e.ID, subject)
	}

	// Deduplicate voters' events by the event id alone. Two successive leaders may publish the same event, and it should be
	// stored once.
	id := e.ID
	if !voter {
		id = host + "/" + id // otherwise a host could get another host's event dropped as a duplicate
	}
	return &nats.Msg{Subject: uploadSubjectRoot + "." + p.mesh + "." + host + "." + subject, Header: deduplicationHeader(id), Data: data}, nil
}

// forwardClientRequests subscribes to clients' messages and forwards the permitted ones to the stream. outer is a connection in the
// clients' NATS account, and inner is one in the stream's account.
func (mgr *replicaManager) forwardClientRequests(outer, inner *nats.Conn, guard *consumerGuard) error {
	g := jetStreamFilterProxy{mesh: mgr.cfg.Mesh, isOrWasVoter: mgr.isOrWasVoter}
	api, feed := mgr.cfg.proxySubjectPrefix(proxyAPIToken), mgr.cfg.proxySubjectPrefix(proxyUploadToken)
	fromReader := func(prefix string) nats.MsgHandler {
		return func(m *nats.Msg) {
			if m.Reply != "" && !strings.HasPrefix(m.Reply, inboxRoot+".") {
				return
			}
			subject := strings.TrimPrefix(m.Subject, prefix)
			passed, err := g.filterReaderRequest(subject, m.Data)
			if err != nil || !guard.queueIfGuarded(readerRequest{subject: subject, data: m.Data, reply: m.Reply, login: prefix == api}) {
				mgr.forwardOrRefuse(inner, passed, err, m.Reply)
			}
		}
	}
	anonymous := mgr.cfg.proxySubjectPrefix(proxyAnonymousToken)
	for prefix, handle := range map[string]nats.MsgHandler{
		api:       fromReader(api),
		anonymous: fromReader(anonymous),
		feed: func(m *nats.Msg) {
			host, subject, _ := strings.Cut(strings.TrimPrefix(m.Subject, feed), ".")
			if strings.HasPrefix(m.Reply, ackRoot+"."+host+".") {
				passed, err := g.filterHostPublish(host, subject, m.Data)
				mgr.forwardOrRefuse(inner, passed, err, m.Reply)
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

	// Republish the JetStream API's replies to the clients' inboxes. They come from the NATS system account into the
	// stream's account. nats-server would not forward them a second time, into the clients' account.
	back := mgr.cfg.proxySubjectPrefix(proxyReplyToken)
	_, err := inner.Subscribe(back+">", func(m *nats.Msg) {
		if len(m.Data) > 0 { // an empty message only says that there are no responders
			_ = inner.Publish(strings.TrimPrefix(m.Subject, back), m.Data)
		}
	})
	return err
}

// forwardOrRefuse passes a client's checked message on to JetStream. If the check failed or the stream is not ready, it
// sends the client an error instead. Publish errors are ignored: they mean that the connection broke, which triggers a
// reconnect anyway.
func (mgr *replicaManager) forwardOrRefuse(inner *nats.Conn, m *nats.Msg, refusal error, reply string) {
	var answer server.ApiResponse
	switch streamErr, ready := *mgr.lastErr.Load(), mgr.meta.Load() != nil; {
	case (!ready || refusal != nil) && m != nil && (hasSubjectPrefix(m.Subject, pullSubject) || hasSubjectPrefix(m.Subject, "$JS.ACK")):
		return // send no error: the client would mistake any answer for an event or a confirmation
	case !ready:
		if streamErr == nil {
			streamErr = errNotBuilt
		}
		answer.Error = &server.ApiError{Code: http.StatusServiceUnavailable, ErrCode: codeUnavailable, Description: streamErr.Error()}
	case errors.As(refusal, &answer.Error): // JetStream's own answer, such as that there is no such consumer
	case refusal != nil:
		answer.Error = &server.ApiError{Code: http.StatusForbidden, ErrCode: codeForbidden, Description: refusal.Error()}
	default:
		if m.Reply = reply; reply != "" && hasSubjectPrefix(m.Subject, "$JS.API") &&
			!hasSubjectPrefix(m.Subject, pullSubject) && !hasSubjectPrefix(m.Subject, "$JS.API.DIRECT") {
			m.Reply = mgr.cfg.proxySubjectPrefix(proxyReplyToken) + reply
		}
		_ = inner.PublishMsg(m)
		return
	}
	if body, err := json.Marshal(answer); err == nil && reply != "" {
		_ = inner.Publish(reply, body)
	}
}
