package agent

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/clones"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/enrolment"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/leaving"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// errRenamed makes the agent stop once an identity conflict with another machine is resolved. Either this host has joined
// under a new name, or the other machine is gone and this host keeps the identity.
var errRenamed = errors.New("the host has another identity")

// clonedHost is the state of a machine whose identity another machine uses. The machine is not a member, and runs
// nothing until a user resolves the conflict.
type clonedHost struct {
	clones.IdentityConflict
	agent       *Agent
	id          *trust.Identity
	connections *mesh.HostConnections
	runID       string
	mu          sync.Mutex // held while the host gets a new identity or leaves
	ended       bool       // whether stopWithError has been called; guarded by mu
	exitErr     chan error // cap 1: receives the error that run returns
	keyName     string     // host name for which the join key below was generated; mu guards both
	key         enrolment.HostKeyAndCSR
}

// loadCloneRecord returns the clone state if this host has recorded that another machine uses id, and nil otherwise.
func (a *Agent) loadCloneRecord(id *trust.Identity) (*clonedHost, error) {
	var d clones.IdentityConflict
	if err := durable.ReadOrQuarantine(a.store.path(fileDuplicate), fileFormat, &d, a.cfg.Logger,
		"the host looks again for another machine with its identity"); err != nil || d.HostID != id.Credentials().HostID {
		return nil, err
	}
	return &clonedHost{
		IdentityConflict: d, agent: a, id: id, connections: mesh.NewHostConnections(id, a.cfg.network()),
		runID: mesh.NewID(), exitErr: make(chan error, 1),
	}, nil
}

// handleRequest handles the API requests that need a mesh member. On a cloned host it serves only the request to leave, and
// refuses all others.
func (c *clonedHost) handleRequest(r *http.Request) (any, error) {
	if r.Method == http.MethodPost && r.URL.Path == "/v1/leave" {
		c.mu.Lock()
		defer c.mu.Unlock()
		return api.Version{Host: c.agent.cfg.Name}, c.stopWithError(leaving.ErrLeft)
	}
	return nil, c.conflictError()
}

// stopWithError ends clonedHost.announceUntilResolved, which then returns the given error. A second call fails. The caller holds mu.
func (c *clonedHost) stopWithError(err error) error {
	if c.ended {
		return errClaimed
	}
	c.ended = true
	c.exitErr <- err
	return nil
}

func (c *clonedHost) conflictError() error {
	return api.Errorf(api.CodeNoMesh, "%s", c.Explain(c.id))
}

// announceUntilResolved periodically announces this clone to the original machine that has the same identity, until ctx ends or the identity
// changes.
func (c *clonedHost) announceUntilResolved(ctx context.Context) error {
	defer c.connections.Close()
	c.agent.cfg.Logger.Warn(c.Explain(c.id))
	for {
		c.findOriginalMachine(ctx)
		select {
		case <-ctx.Done():
			return nil
		case err := <-c.exitErr:
			return err
		case <-time.After(clones.Heartbeat):
		}
	}
}

// findOriginalMachine returns the address of another machine that uses the identity, or "" if none answers.
func (c *clonedHost) findOriginalMachine(ctx context.Context) string {
	return clones.FindIdentityOwner(ctx, c.connections, c.runID, c.id.Peer().Host, c.IdentityConflict, false)
}

// join resolves the identity conflict of a cloned machine. If the request has a new host name, the machine enrols with a new
// identity. If it has the current name, the machine keeps its identity, provided that no other machine still uses it.
func (c *clonedHost) join(ctx context.Context, req api.JoinRequest) (any, error) {
	old := c.id.Credentials()
	if req.Name == "" {
		return nil, c.conflictError()
	}
	if !nameRE().MatchString(req.Name) {
		return nil, api.Errorf(api.CodeInvalid, "join as %q: want 1 to 63 of a-z, 0-9 and -, not starting with -", clip.Text(req.Name))
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended {
		return nil, errClaimed
	}

	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var err error
	if req.Name == old.Host {
		err = c.keepIdentityIfUnused(ctx)
	} else {
		err = c.enrolAs(ctx, req.Name)
	}
	if err != nil {
		return nil, err
	}
	return api.JoinResponse{MeshID: old.MeshID, Name: old.MeshName, Host: req.Name}, c.stopWithError(errRenamed)
}

func (c *clonedHost) keepIdentityIfUnused(ctx context.Context) error {
	if at := c.findOriginalMachine(ctx); at != "" {
		return api.Errorf(api.CodeRejected, "join as %s: the machine at %s still works with this identity; "+
			"run ganglion join --name NEW-NAME on one of the two, or switch that one off", c.id.Peer().Host, at)
	}
	return c.agent.store.remove(fileDuplicate)
}

// enrolAs enrols this machine with a new name and key. It creates the join token itself, authenticating with the cloned
// identity. That grants no extra rights: any host except a worker may create join tokens.
func (c *clonedHost) enrolAs(ctx context.Context, name string) error {
	token, err := c.createJoinToken(ctx)
	if err != nil {
		return err
	}
	key, err := c.joinKey(name)
	if err != nil {
		return err
	}
	st := c.agent.store
	if err := st.save(fileJoinKey, key); err != nil { // saved first, so that a user can repeat an interrupted join
		return err
	}

	cfg := c.agent.cfg
	cfg.Name = name
	id, peers, err := enrol(ctx, &cfg, key, c.Peers, token)
	if err != nil {
		return err
	}
	clones.FindIdentityOwner(ctx, c.connections, c.runID, c.id.Peer().Host, c.IdentityConflict, true)

	// Save the new identity last. A crash in between then leaves a host without a mesh, and never the old host's state under
	// the new identity.
	if err := st.save(fileRenamed, hostRenameRecord{From: c.agent.configuredName, To: name}); err != nil {
		return err
	}
	if err := st.leaveMesh(); err != nil {
		return err
	}
	if err := st.save(fileJoinKey, key); err != nil {
		return err
	}
	if err := st.save(filePeers, peers); err != nil {
		return err
	}
	if err := cfg.saveMeshNetwork(st, peers); err != nil {
		return err
	}
	if err := c.agent.saveNewIdentity(id); err != nil {
		return err
	}
	return st.remove(fileJoinKey)
}

// joinKey returns the key for enrolling with the given host name. A retry gets the same key, because the earlier attempt may
// have succeeded with only its response lost.
func (c *clonedHost) joinKey(name string) (enrolment.HostKeyAndCSR, error) {
	if c.keyName != name {
		key, err := enrolment.NewHostKeyAndCSR(name)
		if err != nil {
			return key, err
		}
		c.keyName, c.key = name, key
	}
	return c.key, nil
}

func (c *clonedHost) createJoinToken(ctx context.Context) (string, error) {
	if c.id.Peer().Role == trust.RoleWorker {
		return "", api.Errorf(api.CodeDenied, "join: a worker cannot make a token; run ganglion leave, set another name, then ganglion join SEED --token T")
	}
	err := error(api.Errorf(api.CodeNoLeader, "join: no other host of the mesh is known; run ganglion leave, then ganglion join SEED --token T"))
	for _, addr := range c.Peers {
		var t api.Token
		if err = c.connections.Client(addr).Post(ctx, "/v1/tokens", nil, api.TokenRequest{Role: trust.RoleAgent}, &t); err == nil {
			return t.Token, nil
		}
	}
	return "", err
}

// hostRenameRecord records the name that a machine got from ganglion join --name. While the configured name equals From, the
// host uses the name in To instead.
type hostRenameRecord struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// effectiveName returns the name under which the host runs. That is the configured name, unless ganglion join --name has
// replaced it.
func (s *store) effectiveName(name string, log *slog.Logger) (string, error) {
	var record hostRenameRecord
	if err := durable.ReadOrQuarantine(s.path(fileRenamed), fileFormat, &record, log,
		"the name in the configuration holds"); err != nil || record.From != name || !nameRE().MatchString(record.To) {
		return name, err
	}
	return record.To, nil
}
