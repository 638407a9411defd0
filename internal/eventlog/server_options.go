package eventlog

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	"github.com/nats-io/nats-server/v2/server"
)

// options translates the configuration for nats-server. The caller holds s.mu.
func (s *Server) options() (*server.Options, error) {
	urls, err := routeURLs(s.routes)
	if err != nil {
		return nil, err
	}

	c := &s.cfg
	o := &server.Options{
		ServerName: c.Name,
		DontListen: true, // clients come through openClientPort
		NoSigs:     true,
		// Only JetStream needs the system account, and addJetStream sets that up. Without JetStream it stays off, because
		// its statistics cost traffic and CPU even when idle.
		NoSystemAccount: true,
		MaxConn:         maxConns,
		MaxPending:      maxPending,
		PingInterval:    serverPingInterval,
		WriteDeadline:   writeDeadline,
		AuthTimeout:     (handshakeTimeout + connectTimeout).Seconds(),
		// By default nats-server remembers the last 10,000 closed clients, for a monitoring page that is off here.
		MaxClosedClients: 1,

		CustomClientAuthentication: &clientAuth{cfg: c, replica: s.replica, callers: &s.callers},
	}

	if c.ClusterPort != 0 {
		// nats-server starts its routes only once it listens for clients itself. clientAuth refuses everybody at that port.
		o.DontListen, o.Host, o.Port = false, "127.0.0.1", server.RANDOM_PORT
		o.Cluster = server.ClusterOpts{
			Name: c.ClusterName, Host: c.Host, Port: c.ClusterPort, Advertise: c.Advertise,
			TLSConfig: combineTLSConfigs(c.TLS, s.dialTLS()),
			PoolSize:  -1, // one connection between two servers is enough for events
			// Do not tell clients about the other servers. They would try to fail over to them, but clients without a
			// certificate may connect only to the server on their own machine.
			NoAdvertise: true,
		}
		o.CustomRouterAuthentication = &routeAuth{cfg: c, peers: &s.peers}
		o.Routes = urls
	}

	if c.Replica != nil {
		return o, c.addJetStream(o)
	}
	return o, nil
}

// combineTLSConfigs returns one TLS config that uses the client config for outgoing connections and srv for incoming ones,
// because nats-server takes a single config for both directions of routes.
func combineTLSConfigs(srv, client *tls.Config) *tls.Config {
	c := client.Clone()
	c.ClientAuth = srv.ClientAuth
	accept := srv.Clone()
	c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if accept.GetConfigForClient == nil {
			return accept, nil
		}
		own, err := accept.GetConfigForClient(hello)
		if own == nil && err == nil {
			own = accept
		}
		return own, err
	}
	return c
}

// natsLog forwards nats-server's log to slog. Its Fatalf does not end the process, but stores the error for Run to return.
type natsLog struct {
	log   *slog.Logger
	once  sync.Once
	fatal chan struct{}
	err   error // set before fatal is closed
}

func newNATSLog(l *slog.Logger) *natsLog {
	return &natsLog{log: l.With("component", "nats"), fatal: make(chan struct{})}
}

func (l *natsLog) fatalErr() error { return l.err }

// Noticef implements server.Logger. Notices are chatter about connections.
func (l *natsLog) Noticef(format string, v ...any) { l.log.Debug(fmt.Sprintf(format, v...)) }

// Warnf implements server.Logger. It suppresses nats-server's warning about InsecureSkipVerify, which is a false alarm here.
// Our TLS configs check the peer in a VerifyConnection callback instead, and NewServer refuses any that do not.
func (l *natsLog) Warnf(format string, v ...any) {
	msg := fmt.Sprintf(format, v...)
	if strings.Contains(msg, "DO NOT USE IN PRODUCTION") {
		return
	}
	if isRoutineJetStreamWarning(msg) {
		l.log.Debug(msg)
		return
	}
	l.log.Warn(msg)
}

// Errorf implements server.Logger. It logs nats-server's errors, such as a refused client, as warnings. A connection that
// closes during the handshake is another host's port probe, and is logged only at debug level.
func (l *natsLog) Errorf(format string, v ...any) {
	level, msg := slog.LevelWarn, fmt.Sprintf(format, v...)
	if isRoutineJetStreamWarning(msg) || strings.Contains(msg, "handshake error: EOF") ||
		strings.Contains(msg, "handshake error") && strings.Contains(msg, "connection reset by peer") {
		level = slog.LevelDebug
	}
	l.log.Log(context.Background(), level, fmt.Sprintf("%.300s", msg)) // truncate, because the message may quote arbitrary bytes from a stray client
}

// Fatalf implements server.Logger. It records the error and returns, instead of ending the process.
func (l *natsLog) Fatalf(format string, v ...any) {
	msg := fmt.Sprintf(format, v...)
	l.log.Error(msg)
	l.once.Do(func() {
		l.err = fmt.Errorf("%s", msg)
		close(l.fatal)
	})
}

// Debugf implements server.Logger.
func (l *natsLog) Debugf(format string, v ...any) { l.log.Debug(fmt.Sprintf(format, v...)) }

// Tracef implements server.Logger.
func (l *natsLog) Tracef(format string, v ...any) { l.log.Debug(fmt.Sprintf(format, v...)) }
