package server

import (
	"context"
	"net"
	"net/http"
	"os/user"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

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
		return callerLocal + "@" + host
	}
	name := strconv.FormatUint(uint64(uid), 10)
	if u, err := user.LookupId(name); err == nil && isPlainName(u.Username, maxUserName) {
		name = u.Username
	}
	return callerLocal + "/" + name + "@" + host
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

// requesterOf names the sender of r for history and events: a result of SocketUser, operator/NAME
// or agent/HOST. It is empty if the sender is not known.
func requesterOf(r *http.Request) string {
	if op, ok := operatorOf(r); ok {
		return trust.RoleOperator + "/" + op.Name
	}
	c, err := callerOf(r)
	switch named := r.Header.Get(wire.HeaderUser); {
	case err != nil:
		return ""
	case c.local:
		host, _ := r.Context().Value(localSocketKey{}).(string)
		return SocketUser(r.Context(), host)
	case c.origin() == callerLocal && strings.HasPrefix(named, callerLocal) && isPlainName(named, maxSocketUser):
		return named
	}
	return clip.Valid(clip.Text(c.origin()))
}

// setCallerHeaders sets the headers of req, a request to another host, that name the original caller of r.
func setCallerHeaders(req, r *http.Request, c caller) {
	req.Header.Set(wire.HeaderCaller, c.origin())
	if c.origin() == callerLocal {
		req.Header.Set(wire.HeaderUser, requesterOf(r))
	}
}
