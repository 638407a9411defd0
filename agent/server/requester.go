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
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/trust"
)

// uidKey marks the user id in the context of a connection of the local socket.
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
	if u, err := user.LookupId(name); err == nil && plainName(u.Username, maxUserName) {
		name = u.Username
	}
	return callerLocal + "/" + name + "@" + host
}

// Bounds on the name of a user of a host, and on a result of SocketUser.
const (
	maxUserName   = 32
	maxSocketUser = 128
)

// plainName reports whether s has 1 to most printable ASCII characters and no blank.
func plainName(s string, most int) bool {
	return s != "" && len(s) <= most && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// requester names the sender of r for history and events: a result of SocketUser, operator/NAME
// or agent/HOST. It is empty if the sender is not known.
func requester(r *http.Request) string {
	if op, ok := operatorOf(r); ok {
		return trust.RoleOperator + "/" + op.Name
	}
	c, err := callerOf(r)
	switch named := r.Header.Get(api.HeaderUser); {
	case err != nil:
		return ""
	case c.local:
		host, _ := r.Context().Value(localKey{}).(string)
		return SocketUser(r.Context(), host)
	case c.origin() == callerLocal && strings.HasPrefix(named, callerLocal) && plainName(named, maxSocketUser):
		return named
	}
	return strings.ToValidUTF8(clip.Text(c.origin()), "")
}

// forwardCaller names the original caller of r in a request to another host.
func forwardCaller(req, r *http.Request, c caller) {
	req.Header.Set(api.HeaderCaller, c.origin())
	if c.origin() == callerLocal {
		req.Header.Set(api.HeaderUser, requester(r))
	}
}
