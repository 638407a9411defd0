package server

import (
	"context"
	"net"
	"net/http"
	"os/user"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// callerKey is the context key of a request's caller, which is identified once. Only handlers read it, and pass the caller on.
type callerKey struct{}

func withCaller(r *http.Request, caller rights.Caller) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), callerKey{}, caller))
}

// callerOf returns the sender of r.
func callerOf(r *http.Request) rights.Caller {
	caller, _ := r.Context().Value(callerKey{}).(rights.Caller)
	return caller
}

// identifyPeer returns the sender of a request to the mesh port, without the operator of a token. The port has already verified
// that the certificate belongs to this mesh.
func identifyPeer(r *http.Request) (rights.Caller, error) {
	if r.TLS == nil {
		return rights.Caller{}, api.Errorf(api.CodeDenied, "identify caller: the connection is not encrypted")
	}
	peer, err := trust.PeerOf(*r.TLS)
	if err != nil {
		return rights.Caller{}, api.Errorf(api.CodeDenied, "identify caller: %v", err)
	}

	c := rights.Caller{Peer: peer, HostID: mesh.CertID(r.TLS.PeerCertificates[0]), Addr: r.RemoteAddr, RequestID: r.Header.Get(wire.HeaderRequest)}
	if peer.Role != trust.RoleToken && peer.Role != trust.RoleWorker { // these may not forward requests for others
		c.Via = r.Header.Get(wire.HeaderCaller)
	}
	if hops, _ := strconv.Atoi(r.Header.Get(wire.HeaderHops)); peer.IsHost() {
		c.Hops = max(hops, 0)
	}
	if user := r.Header.Get(wire.HeaderUser); c.Origin() == rights.OriginLocal && strings.HasPrefix(user, rights.OriginLocal) && isPlainName(user, maxSocketUser) {
		c.User = user
	}
	return c, nil
}

// uidKey is the context key of the user id at the other end of a connection to the local socket.
type uidKey struct{}

// WithSocketUser is the ConnContext of the local socket. It notes the user at the other end.
func WithSocketUser(ctx context.Context, conn net.Conn) context.Context {
	socket, ok := conn.(*net.UnixConn)
	if !ok {
		return ctx
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return ctx
	}
	_ = raw.Control(func(fd uintptr) { // the user stays unknown on an error
		if cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			ctx = context.WithValue(ctx, uidKey{}, cred.Uid)
		}
	})
	return ctx
}

// SocketUser names the sender of a request to the local socket of a host: local/USER@HOST, or
// local@HOST if the user is not known.
func SocketUser(ctx context.Context, host string) string {
	uid, ok := ctx.Value(uidKey{}).(uint32)
	if !ok {
		return rights.OriginLocal + "@" + host
	}
	name := strconv.FormatUint(uint64(uid), 10)
	if u, err := user.LookupId(name); err == nil && isPlainName(u.Username, maxUserName) {
		name = u.Username
	}
	return rights.OriginLocal + "/" + name + "@" + host
}

// Maximum lengths of a Unix user name, and of a complete "local/USER@HOST" string.
const (
	maxUserName   = 32
	maxSocketUser = 128
)

// isPlainName reports whether s consists of 1 to maxLen printable ASCII characters, without a space.
func isPlainName(s string, maxLen int) bool {
	return s != "" && len(s) <= maxLen && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// setCallerHeaders names the original caller in the headers of a request to another host.
func setCallerHeaders(h http.Header, c rights.Caller) {
	h.Set(wire.HeaderCaller, c.Origin())
	if c.Origin() == rights.OriginLocal {
		h.Set(wire.HeaderUser, c.Name())
	}
}
