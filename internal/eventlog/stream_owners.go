package eventlog

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

const (
	// A consumer that a login has created or updated has ownerLogin under ownerKey in its metadata.
	ownerKey   = "ganglion-owner"
	ownerLogin = "login"

	// ownerCacheTime is how long pulls and acks rely on a look-up that has found no owner.
	ownerCacheTime = time.Second
	// guardWorkers is how many requests are checked at a time. The look-up of a consumer on a dead server takes apiTimeout.
	guardWorkers = 16
	// guardQueue is how many requests may wait for a check. Further ones are dropped, as by any slow NATS subscriber.
	guardQueue = 8 << 10
)

func belongsToLogin(c *server.ConsumerConfig) bool {
	return c == nil || c.Metadata[ownerKey] == ownerLogin
}

// readerRequest is a client's message to $JS.<subject> that filterReaderRequest has accepted.
type readerRequest struct {
	subject string
	data    []byte
	reply   string
	login   bool // the client has credentials
}

// consumerGuard keeps clients without credentials away from the consumers of logins. It marks each consumer that a login
// creates or updates, and looks for the mark before it forwards a request of any other client.
type consumerGuard struct {
	mgr      *replicaManager
	inner    *nats.Conn // in the stream's account
	requests chan readerRequest

	mu      sync.Mutex
	unowned map[string]time.Time // when a consumer was last seen without the mark
}

func newConsumerGuard(mgr *replicaManager, inner *nats.Conn) *consumerGuard {
	return &consumerGuard{mgr: mgr, inner: inner, requests: make(chan readerRequest, guardQueue), unowned: map[string]time.Time{}}
}

// queueIfGuarded queues a request that needs a check, and reports whether it needs one. It does not block.
func (g *consumerGuard) queueIfGuarded(r readerRequest) bool {
	_, creates := cutOperation(r.subject, createOperations())
	if _, reads := cutOperation(r.subject, readOperations()); reads || r.login && !creates {
		return false
	}
	select {
	case g.requests <- r:
	default:
	}
	return true
}

// start checks requests in goroutines. The returned function stops them and waits for them.
func (g *consumerGuard) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for range guardWorkers {
		running.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case r := <-g.requests:
					data, err := g.checkRequest(ctx, r)
					g.mgr.forwardOrRefuse(g.inner, &nats.Msg{Subject: "$JS." + r.subject, Data: data}, err, r.reply)
				}
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// checkRequest returns the body to forward for a request, or the reason to refuse it.
func (g *consumerGuard) checkRequest(ctx context.Context, r readerRequest) ([]byte, error) {
	if g.mgr.meta.Load() == nil {
		return nil, server.NewJSClusterNotAvailError()
	}
	if names, ok := cutOperation(r.subject, createOperations()); ok {
		return g.checkCreate(ctx, r, names)
	}

	names, _ := cutOperation(r.subject, consumerOperations())
	if isAckOrFlowControl(r.subject) {
		names = strings.Split(r.subject, ".")[1:]
		if len(names) > 2 && names[0] == "_" { // the longer form begins with the domain, which is unset, and the account
			names = names[2:]
		}
	}
	if len(names) < 2 || names[0] != StreamName(g.mgr.cfg.Mesh) {
		return nil, server.NewJSStreamNotFoundError()
	}

	if isAckOrFlowControl(r.subject) || hasSubjectPrefix("$JS."+r.subject, pullSubject) {
		g.mu.Lock()
		seen := g.unowned[names[1]]
		g.mu.Unlock()
		if time.Since(seen) < ownerCacheTime {
			return r.data, nil
		}
	}
	return r.data, g.checkUnowned(ctx, names[1])
}

// checkCreate checks a request to create or update a consumer, and sets or removes the mark in it. names are the tokens that
// follow the operation in the subject: the stream, and maybe the consumer and its filter.
func (g *consumerGuard) checkCreate(ctx context.Context, r readerRequest, names []string) ([]byte, error) {
	var request server.CreateConsumerRequest
	decoder := json.NewDecoder(bytes.NewReader(r.data))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&request); err != nil {
		return nil, fmt.Errorf("read the consumer's configuration: %w", err)
	}
	config, inSubject := &request.Config, ""
	if len(names) > 1 {
		inSubject = names[1]
	}
	name := cmp.Or(inSubject, config.Durable, config.Name)
	if cmp.Or(config.Durable, name) != name || cmp.Or(config.Name, name) != name {
		return nil, errors.New("the request has different names for the consumer: give it one name")
	}

	if r.login {
		// JetStream would refuse to "create" an existing consumer with the mark added. Take the consumer over by an update.
		if request.Action == server.ActionCreate && name != "" && g.checkUnowned(ctx, name) == nil {
			request.Action = server.ActionCreateOrUpdate
		}
		if config.Metadata == nil {
			config.Metadata = map[string]string{}
		}
		config.Metadata[ownerKey] = ownerLogin
		return json.Marshal(request)
	}

	delete(config.Metadata, ownerKey)
	if name != "" {
		err := g.checkUnowned(ctx, name)
		if hasJetStreamErrorCode(err, codeNoConsumer) && request.Action != server.ActionUpdate {
			request.Action = server.ActionCreate // so that it cannot update a consumer that a login creates meanwhile
		} else if err != nil {
			return nil, err
		}
	}
	return json.Marshal(request)
}

// checkUnowned returns nil if a consumer exists and belongs to no login.
func (g *consumerGuard) checkUnowned(ctx context.Context, name string) error {
	var info server.ConsumerInfo
	err := callJetStreamAPI(ctx, g.inner, streamAPISubject("CONSUMER.INFO", g.mgr.cfg.Mesh)+"."+name, nil, &info)
	if errors.Is(err, errNoAnswer) {
		err = server.NewJSClusterNotAvailError()
	} else if err == nil && belongsToLogin(info.Config) {
		err = fmt.Errorf("consumer %s belongs to a login: connect with the certificate of a login, or use another name", name)
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.unowned, func(other string, seen time.Time) bool { return other == name || time.Since(seen) >= ownerCacheTime })
	if err == nil {
		g.unowned[name] = time.Now()
	}
	return err
}
