package eventlog

import (
	"crypto/tls"
	"net"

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
// All permissions are allow-lists. User names and passwords are ignored. When the list of NATS servers changes, the server
// reloads and authorizes every connection again. A host therefore gains or loses a voter's permissions without having to
// reconnect.
type clientAuth struct {
	cfg     *ServerConfig
	replica *replicaManager
}

// Check implements server.Authentication.
func (a *clientAuth) Check(c server.ClientAuthentication) bool {
	if a.replica.registerOwnConn(c) {
		return true
	}
	if state := c.GetTLSConnectionState(); state != nil {
		host, ok := a.cfg.hostOf(state)
		if !ok {
			return a.admitWorker(c, state) || a.admitOperator(c, state)
		}
		c.RegisterUser(a.hostUser(host, a.cfg.Voter(host, c.RemoteAddress())))
		return true
	}

	switch addr := c.RemoteAddress(); {
	case addr == nil:
		return false
	case addr.Network() == "pipe": // net.Pipe: only this process can connect that way
		user := a.hostUser(a.cfg.Name, true)
		user.Permissions.Publish.Allow = append(user.Permissions.Publish.Allow, receiptRoot+">")
		user.Permissions.Subscribe.Allow = append(user.Permissions.Subscribe.Allow, receiptRoot+">")
		c.RegisterUser(user)
		return true
	default:
		tcp, ok := addr.(*net.TCPAddr)
		if !ok || !tcp.IP.IsLoopback() && !tcp.IP.Equal(net.ParseIP(a.cfg.Host)) {
			return false
		}
		c.RegisterUser(&server.User{Permissions: a.readerRights()})
		return true
	}
}

// readerRights returns the read-only permissions of a local program, or of an operator whose scope is the whole mesh.
func (a *clientAuth) readerRights() *server.Permissions {
	return a.cfg.allowConsumers(eventPermissions([]string{}))
}

func (a *clientAuth) hostUser(host string, voter bool) *server.User {
	// Leave the user name empty. On a config reload, nats-server disconnects clients whose user name is not in its static
	// configuration, and we configure no users.
	p := eventPermissions(append(publishRights(a.cfg.Mesh, host, voter), subjectReceiptRequest+host))
	p.Subscribe.Allow = append(p.Subscribe.Allow, subjectReceipt+host, subjectRoutes+"*")
	return &server.User{Permissions: a.cfg.allowConsumers(a.cfg.allowStreamPublishing(p, host))}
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
		allow = append(allow, p+"leader."+host+".*", p+"rollout.*.*", p+"intent.*.*", p+"mesh.*.*")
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
