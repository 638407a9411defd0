package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/server"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// localAPI returns the handler for the local socket. It serves the full API while this host is in a mesh, and otherwise
// only version, init and join.
func (a *Agent) localAPI() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/version", a.handlerBeforeMembership(a.getVersion))
	mux.HandleFunc("POST /v1/init", a.handlerBeforeMembership(a.postInit))
	mux.HandleFunc("POST /v1/join", a.handlerBeforeMembership(a.postJoin))
	mux.HandleFunc("/", a.handlerBeforeMembership(func(r *http.Request, _ []byte) (any, error) {
		if a.clone != nil {
			return a.clone.handleRequest(r)
		}
		if a.storedAdmission != nil {
			return nil, api.Errorf(api.CodeNoLeader, "the agent of this host (%s) is ending: nothing was done; ask again when it runs", a.cfg.Name)
		}
		return nil, api.Errorf(api.CodeNoMesh,
			"this host (%s) has no mesh yet: create one with ganglion init, or join one with ganglion join SEED --token T", a.cfg.Name)
	}))

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m := memberOf(a)
		if m == nil && a.clone == nil && (a.storedAdmission != nil || a.startWithoutMesh() == api.StartInit && checkClockAfterBuild(time.Now(), a.cfg.Built) == nil) {
			select { // the agent is still starting its mesh components, so wait for the full API
			case <-a.memberDecided:
			case <-r.Context().Done():
			}
			m = memberOf(a)
		}
		if m != nil {
			m.api.ServeLocal(w, r)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// handlerBeforeMembership adapts h into a handler for a host that has no mesh.
func (a *Agent) handlerBeforeMembership(h func(r *http.Request, body []byte) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(wire.HeaderHost, a.cfg.Name)
		body, err := server.ReadBody(r)
		var v any
		if err == nil {
			v, err = h(r, body)
		}
		if err != nil {
			wire.WriteError(w, mesh.APIError(err))
			return
		}
		wire.WriteJSON(w, http.StatusOK, v)
	}
}

func (a *Agent) getVersion(*http.Request, []byte) (any, error) {
	v := api.Version{Version: a.cfg.Version, Host: a.cfg.Name, Driver: a.driver.name, Pid: os.Getpid()}
	if a.clone != nil {
		v.Mesh, v.AutomaticStart = a.clone.id.Credentials().MeshName, a.cfg.automaticStart()
	}
	return v, nil
}

// postInit creates a mesh with this host as its first voter, and a join token for the next host.
func (a *Agent) postInit(r *http.Request, body []byte) (any, error) {
	var req api.InitRequest
	if err := control.Decode(body, &req); err != nil {
		return nil, err
	}
	if req.Name == "" {
		req.Name = a.cfg.MeshName
	}
	if a.clone != nil {
		return nil, a.clone.conflictError()
	}
	if !nameRE().MatchString(req.Name) {
		return nil, api.Errorf(api.CodeInvalid, "create mesh %q: want 1 to 63 of a-z, 0-9 and -, not starting with -", clip.Text(req.Name))
	}

	done := make(chan error, 1)
	id, err := a.createMesh(req.Name, done)
	if err != nil {
		return nil, err
	}
	m, err := awaitMember(r.Context(), a, done)
	if err != nil {
		return nil, err
	}

	token, err := m.createFirstJoinToken(r.Context())
	if err != nil {
		return nil, err
	}
	return api.InitResponse{
		MeshID: id.Peer().MeshID, Name: req.Name, Seed: m.self.Addr(), OtherSeeds: a.cfg.alternativeSeedAddrs(m.self),
		Token: token.Token, Expires: token.Expires, NoHostBlocks: !a.cfg.AllowHostBlocks,
	}, nil
}

// postJoin enrols this host.
func (a *Agent) postJoin(r *http.Request, body []byte) (any, error) {
	var req api.JoinRequest
	if err := control.Decode(body, &req); err != nil {
		return nil, err
	}
	if a.clone != nil {
		return a.clone.join(r.Context(), req)
	}
	if req.Name != "" {
		return nil, api.Errorf(api.CodeRejected, "join as %s: only a copy of another host gets its name by join; "+
			"set name in the configuration of the agent, then ganglion join SEED --token T", clip.Text(req.Name))
	}
	if len(req.Seeds) == 0 {
		return nil, api.Errorf(api.CodeInvalid, "join: no seed was named; want ganglion join HOST[:PORT] --token T")
	}
	if req.Token == "" {
		return nil, api.Errorf(api.CodeInvalid,
			"join: host %s is in no mesh, so it needs --token or --token-file; ganglion token create on a member prints a token", a.cfg.Name)
	}

	ctx, cancel := context.WithTimeout(r.Context(), joinTimeout)
	defer cancel()
	done := make(chan error, 1)
	id, err := a.join(ctx, req.Seeds, req.Token, done)
	if err != nil {
		return nil, err
	}
	m, err := awaitMember(r.Context(), a, done)
	if err != nil {
		return nil, err
	}
	return api.JoinResponse{MeshID: id.Peer().MeshID, Name: m.self.MeshName(), Host: a.cfg.Name, NoHostBlocks: !a.cfg.AllowHostBlocks}, nil
}

// joinTimeout bounds a manual join. A join through configured seeds is retried for ever.
const joinTimeout = 30 * time.Second

// awaitMember waits until the new identity has made this host a member.
func awaitMember(ctx context.Context, a *Agent, done <-chan error) (*meshMember, error) {
	select {
	case err := <-done:
		if err != nil {
			return nil, err
		}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for {
		if m := memberOf(a); m != nil {
			return m, nil
		}
		if !sleep.For(ctx, 5*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}

// createFirstJoinToken makes the token that init prints, once the new mesh can commit.
func (m *meshMember) createFirstJoinToken(ctx context.Context) (api.Token, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		node := m.raft.Node()
		if node != nil && m.leader.Leading() {
			if _, enrolled := node.State().Host(m.self.Name); enrolled {
				break
			}
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			return api.Token{}, api.Errorf(api.CodeUnknown, "create mesh: the first voter has not elected itself in time; look with ganglion mesh")
		}
	}

	node := m.raft.Node()
	if node == nil {
		return api.Token{}, &consensus.NotLeaderError{}
	}
	made, put, err := control.NewToken(node.State(), api.TokenRequest{}, time.Now())
	if err != nil {
		return made, err
	}
	res, err := node.Apply(ctx, state.Command{PutToken: &put, By: server.SocketUser(ctx, m.self.Name)})
	if err == nil && res.Err != nil {
		err = res.Err
	}
	return made, err
}

// openLocalAPIListener opens the listener of the local API.
func openLocalAPIListener(cfg *Config) (net.Listener, error) {
	if l := cfg.seams().Local; l != nil {
		return l, nil
	}
	return listenUnixSocket(cfg.Socket)
}

func (a *Agent) removeSocket() {
	if a.cfg.seams().Local != nil {
		return
	}
	if err := os.Remove(a.cfg.Socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		a.cfg.Logger.Debug("remove socket", "error", err)
	}
}

// listenUnixSocket opens the local socket, which root and the group ganglion may use. It replaces a socket that a dead agent
// left, and fails if another agent still serves it.
func listenUnixSocket(path string) (net.Listener, error) {
	if conn, err := net.Dial("unix", path); err == nil {
		conn.Close()
		return nil, fmt.Errorf("open socket %s: another agent serves it; stop that one or set another socket", path)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, fmt.Errorf("open socket: %w", err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("open socket: %w", err)
	}

	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("open socket: %w; set socket", err)
	}

	err = os.Chmod(path, 0o660)
	if g, lookup := user.LookupGroup("ganglion"); lookup == nil && os.Getuid() == 0 {
		if gid, bad := strconv.Atoi(g.Gid); bad == nil {
			err = errors.Join(err, os.Chown(path, 0, gid))
		}
	}
	if err != nil {
		l.Close()
		return nil, fmt.Errorf("open socket: %w", err)
	}
	return l, nil
}
