package eventlog

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// ReplicaConfig makes a Server keep a replica of the stream.
type ReplicaConfig struct {
	Dir string // made if missing
	// Epoch is an alphanumeric id of the current set of voters. Servers with the same id form one JetStream cluster. When
	// the id changes, the new cluster copies its stream from the voter that has the most complete old data.
	Epoch  string
	Voters int // number of voters; a lone voter has no ClusterPort
	Bounds events.StreamBounds
}

func (r *ReplicaConfig) validate(clusterPort int) error {
	switch {
	case r.Dir == "" || !subjects.ValidName(r.Epoch) || r.Voters < 1:
		return errors.New("make NATS server: a replica needs Dir, Epoch and Voters")
	case clusterPort < 0 || (r.Voters == 1) != (clusterPort == 0):
		return errors.New("make NATS server: a replica needs a fixed ClusterPort, or none if it is the only one")
	}
	return CheckStreamBounds(&r.Bounds)
}

// account is the NATS account of the stream. No client from outside of the process is in it.
func (r *ReplicaConfig) account() string { return "STREAM-" + r.Epoch }

// systemAccount returns the NATS account that carries JetStream's Raft traffic. Each epoch has its own, so that servers of
// different epochs do not hear each other.
func (r *ReplicaConfig) systemAccount() string { return "SYSTEM-" + r.Epoch }

// addJetStream completes the options of a server that keeps a replica.
func (c *ServerConfig) addJetStream(o *server.Options) (err error) {
	r := c.Replica
	o.JetStream, o.StoreDir, o.SyncAlways, o.DisableJetStreamBanner = true, replicaDir(r.Dir).currentStorePath(), true, true
	// Set practically no storage limit, because the stream has its own. A limit based on free disk space could later make
	// JetStream refuse the stream that is already stored.
	o.JetStreamMaxStore, o.JetStreamMaxMemory = 1<<50, 64<<20
	o.NoSystemAccount, o.SystemAccount = false, r.systemAccount()
	if r.Voters > 1 {
		// At its first start, JetStream infers the cluster size from the number of configured routes. Make that number equal
		// the number of voters: drop any surplus routes, then fill up with this server's own address.
		o.Routes = o.Routes[:min(len(o.Routes), r.Voters-1)]
		self := c.Advertise
		if self == "" {
			self = net.JoinHostPort(c.Host, strconv.Itoa(c.ClusterPort))
		}
		for len(o.Routes) < r.Voters {
			o.Routes = append(o.Routes, &url.URL{Scheme: "nats-route", Host: self})
		}
	}
	o.Accounts, err = c.accounts()
	return err
}

// accounts builds the NATS accounts that JetStream needs, or returns nil if this server does not run JetStream. nats-server
// takes ownership of the account objects, so each reload needs fresh ones.
//
// The stream has an account of its own, which clients reach only through a filtering proxy. Only messages to inboxes get
// back out of that account. A client therefore cannot forge events by asking JetStream to send its answers to an event
// subject.
func (c *ServerConfig) accounts() ([]*server.Account, error) {
	r := c.Replica
	if r == nil {
		return nil, nil
	}
	var parsed server.Options // only a configuration text can enable JetStream for an account
	if err := parsed.ProcessConfigString(fmt.Sprintf("accounts { %q { jetstream: enabled } }", r.account())); err != nil {
		return nil, err
	}
	stream, clients := parsed.Accounts[0], server.NewAccount(server.DEFAULT_GLOBAL_ACCOUNT)
	err := errors.Join(
		clients.AddMapping("$JS.>", c.proxySubjectPrefix(proxyAPIToken)+">"),
		clients.AddMapping(uploadSubjectRoot+"."+c.Mesh+".>", c.proxySubjectPrefix(proxyUploadToken)+">"),
	)
	for _, back := range []string{inboxRoot + ".>", ackRoot + ".>"} {
		err = errors.Join(err, stream.AddStreamExport(back, nil), clients.AddStreamImport(stream, back, ""))
	}
	return []*server.Account{clients, stream, server.NewAccount(r.systemAccount())}, err
}

// allowConsumers adds the permissions needed to read the stream through JetStream consumers. Use it only for clients that
// may see all events. proxyToken is proxyAPIToken, or proxyAnonymousToken for a client without credentials.
func (c *ServerConfig) allowConsumers(p *server.Permissions, proxyToken string) *server.Permissions {
	if c.Replica != nil {
		p.Publish.Allow = append(p.Publish.Allow, c.proxySubjectPrefix(proxyToken)+">")
		p.Subscribe.Allow = append(p.Subscribe.Allow, inboxRoot+".>")
	}
	return p
}

// allowStreamPublishing lets a host feed the stream with its own events.
func (c *ServerConfig) allowStreamPublishing(p *server.Permissions, host string) *server.Permissions {
	if c.Replica != nil {
		p.Publish.Allow = append(p.Publish.Allow, c.proxySubjectPrefix(proxyUploadToken)+host+".>")
		p.Subscribe.Allow = append(p.Subscribe.Allow, ackRoot+"."+host+".>")
	}
	return p
}

// StreamErr returns why the stream does not work on this server. It returns nil if the stream works or the server keeps no
// replica, and ErrReplicaStopped if only a new Server can resume the replica.
func (s *Server) StreamErr() error {
	if s.replica == nil {
		return nil
	}
	return *s.replica.lastErr.Load()
}

// StopReplica ends JetStream on this server. Core NATS goes on.
func (s *Server) StopReplica() {
	if s.replica != nil {
		s.replica.stopOnce.Do(func() { close(s.replica.stop) })
	}
}

// isRoutineJetStreamWarning reports whether a warning of nats-server is normal while voters start and stop. Lasting problems
// of the stream are reported by StreamErr instead.
func isRoutineJetStreamWarning(warning string) bool {
	return slices.ContainsFunc([]string{
		"Waiting for routing", "contact with a meta leader", "Metalayer blocking snapshot",
		"ealth check", "on catchup request", "store is closed", "system account not setup",
		"Unknown account", // a peer uses a JetStream account that we lack, as during a change of voters or config
	}, func(text string) bool { return strings.Contains(warning, text) })
}
