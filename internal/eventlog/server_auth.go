package eventlog

import (
	"crypto/tls"
	"net"
	"sync"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// clientAuth derives a client's identity and rights from its connection:
//
//   - in-process: this host's own publisher, with a voter's rights, because it
//     could publish anything through its own server anyway;
//   - TLS: the host or the operator of its certificate, which the handshake has verified;
//   - plain text from this host, by loopback or the one address that the server is
//     bound to: anonymous, may subscribe, never publish;
//   - anything else is refused.
//
// Only hosts that are no workers, and operators, get the free text of events.
//
// All permissions are allow-lists. User names and passwords are ignored. When the list of NATS servers changes, the server
// reloads and authorizes every connection again. A host therefore gains or loses a voter's permissions without having to
// reconnect.
type clientAuth struct {
	cfg     *ServerConfig
	replica *replicaManager
	callers *sync.Map // Server.callers
}

// Check implements server.Authentication.
func (a *clientAuth) Check(c server.ClientAuthentication) bool {
	known, ok := a.callers.Load(c.GetID())
	if !ok {
		return false
	}

	from := known.(*caller)
	switch state := from.tls.Load(); {
	case from.inProcess:
		if !a.replica.registerOwnConn(c) {
			user := a.hostUser(a.cfg.Name, true)
			user.Permissions.Publish.Allow = append(user.Permissions.Publish.Allow, receiptRoot+">")
			user.Permissions.Subscribe.Allow = append(user.Permissions.Subscribe.Allow, receiptRoot+">")
			c.RegisterUser(user)
		}
		return true
	case state != nil:
		if host, ok := a.cfg.hostOf(state); ok {
			c.RegisterUser(a.hostUser(host, a.cfg.Voter(host, from.addr)))
		} else if a.admitWorker(c, state) {
			return true
		} else if !a.admitOperator(c, state) {
			return a.refuse(from, "its certificate gives no access")
		}
		from.seesText.Store(true)
		return true
	case from.addr.IP.IsLoopback() || from.addr.IP.Equal(net.ParseIP(a.cfg.Host)):
		c.RegisterUser(&server.User{Permissions: a.readerRights(proxyAnonymousToken)})
		return true
	}
	return a.refuse(from, "a client on another machine needs the certificate of a login")
}

// refuse logs the address of a refused client, which nats-server does not know. It returns false.
func (a *clientAuth) refuse(from *caller, why string) bool {
	a.cfg.Logger.Warn("events: refused a NATS client", "from", from.addr, "reason", why)
	return false
}

// readerRights returns the read-only permissions of a local program, or of an operator whose scope is the whole mesh.
// proxyToken is as in allowConsumers.
func (a *clientAuth) readerRights(proxyToken string) *server.Permissions {
	return a.cfg.allowConsumers(eventPermissions([]string{}), proxyToken)
}

func (a *clientAuth) hostUser(host string, voter bool) *server.User {
	// Leave the user name empty. On a config reload, nats-server disconnects clients whose user name is not in its static
	// configuration, and we configure no users.
	p := eventPermissions(append(publishRights(a.cfg.Mesh, host, voter), subjectReceiptRequest+host))
	p.Subscribe.Allow = append(p.Subscribe.Allow, subjectReceipt+host, subjectRoutes+"*")
	return &server.User{Permissions: a.cfg.allowConsumers(a.cfg.allowStreamPublishing(p, host), proxyAPIToken)}
}

// eventPermissions allows subscribing to all events, and publishing only on the given subjects. An
// empty list allows no publishing.
func eventPermissions(publish []string) *server.Permissions {
	return &server.Permissions{
		Publish:   &server.SubjectPermission{Allow: publish},
		Subscribe: &server.SubjectPermission{Allow: []string{subjects.Root + ".>"}},
	}
}

// leaderHostEvents are the events that a leader publishes about other hosts.
var leaderHostEvents = []string{
	"joined", "suspect", "failed", "recovered", "left", "draining", "drained", "undrained", "removed",
	"maintenance", "maintenance_failed", "configured", "cordoned", "uncordoned", "diverted", "undiverted",
}

// publishRights lists the subjects a host may publish on. A subject that names a host is for that host alone. Subjects of
// copies name no host, so every host may use them, and consumers must rely on the event's source attribute to know the
// sender. Voters may also publish a leader's events.
func publishRights(mesh, host string, voter bool) []string {
	p := subjects.Root + "." + mesh + "."
	allow := []string{
		p + "host." + host + ".*",
		p + "app.*.*.*",
		p + "reflex.*." + host + ".*",
		p + "freeze." + host + ".*",
		p + "user.*." + host + ".*",
	}
	if voter {
		allow = append(allow, p+"leader."+host+".*", p+"rollout.*.*", p+"release.*.*", p+"intent.*.*", p+"mesh.*.*")
		for _, what := range leaderHostEvents {
			allow = append(allow, p+"host.*."+what)
		}
	}
	return allow
}

// routeAuth lets only voters connect as servers, because a server can forge any event.
type routeAuth struct {
	cfg   *ServerConfig
	peers *knownPeerServers
}

// Check implements server.Authentication.
func (a *routeAuth) Check(c server.ClientAuthentication) bool {
	state := c.GetTLSConnectionState()
	host, ok := a.cfg.hostOf(state)
	if !ok || !a.cfg.Voter(host, c.RemoteAddress()) {
		return false
	}
	a.peers.add(*state)
	return true
}

// hostOf returns the host that a connection's verified client certificate belongs to, if any.
func (c *ServerConfig) hostOf(state *tls.ConnectionState) (string, bool) {
	if state == nil || len(state.PeerCertificates) == 0 {
		return "", false
	}
	host, ok := c.Authorize(*state)
	return host, ok && subjects.ValidName(host)
}
