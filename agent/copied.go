package agent

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/trust"
)

// errRenamed ends an agent whose host has got an identity of its own, or its old one
// back.
var errRenamed = errors.New("the host has another identity")

// copied is the state of a machine whose identity another machine uses. It is not a member and
// runs nothing until a user resolves the conflict.
type copied struct {
	duplicate
	agent   *Agent
	id      *trust.Identity
	links   *mesh.Links
	life    string
	mu      sync.Mutex // held while the host gets an identity or forgets its own
	ended   bool       // guarded by mu: the result was sent on changed
	changed chan error // cap 1
	keyName string     // the name that key is for; both guarded by mu
	key     joinKey
}

// findCopied returns nil if no other machine is known to work with the identity id.
func (a *Agent) findCopied(id *trust.Identity) (*copied, error) {
	var d duplicate
	if err := durable.ReadOrSetAside(a.store.path(fileDuplicate), fileFormat, &d, a.cfg.Logger, "the host looks again for another machine with its identity"); err != nil || d.HostID != id.Credentials().HostID {
		return nil, err
	}
	return &copied{duplicate: d, agent: a, id: id, links: mesh.NewLinks(id, a.cfg.network()), life: mesh.NewID(), changed: make(chan error, 1)}, nil
}

// answer handles requests that are meant for a member. It refuses all but leave.
func (c *copied) answer(r *http.Request) (any, error) {
	if r.Method == http.MethodPost && r.URL.Path == "/v1/leave" {
		c.mu.Lock()
		defer c.mu.Unlock()
		return api.Version{Host: c.agent.cfg.Name}, c.end(errLeft)
	}
	return nil, c.refuse()
}

// end makes run return why, once. The caller holds mu.
func (c *copied) end(why error) error {
	if c.ended {
		return errClaimed
	}
	c.ended = true
	c.changed <- why
	return nil
}

func (c *copied) refuse() error { return api.Errorf(api.CodeNoMesh, "%s", c.explain(c.id)) }

// run keeps reporting this machine to the original, until ctx ends or the identity changes.
func (c *copied) run(ctx context.Context) error {
	defer c.links.Close()
	c.agent.cfg.Logger.Warn(c.explain(c.id))
	for {
		c.used(ctx)
		select {
		case <-ctx.Done():
			return nil
		case err := <-c.changed:
			return err
		case <-time.After(duplicateHeartbeat):
		}
	}
}

// used returns the address of another machine that uses the identity, empty if none answers.
func (c *copied) used(ctx context.Context) string {
	return askHolder(ctx, c.links, c.life, c.id.Peer().Host, c.duplicate, false)
}

// join gives this machine an identity of its own, under another name, or its old one
// back if no other machine works with it any more.
func (c *copied) join(ctx context.Context, req api.JoinRequest) (any, error) {
	old := c.id.Credentials()
	if req.Name == "" {
		return nil, c.refuse()
	}
	if !nameRE.MatchString(req.Name) {
		return nil, api.Errorf(api.CodeInvalid, "join as %q: want 1 to 63 of a-z, 0-9 and -, not starting with -", clip.Text(req.Name))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended {
		return nil, errClaimed
	}
	ctx, cancel := context.WithTimeout(ctx, joinPatience)
	defer cancel()
	var err error
	if req.Name == old.Host {
		err = c.takeBack(ctx)
	} else {
		err = c.enrolAs(ctx, req.Name)
	}
	if err != nil {
		return nil, err
	}
	return api.JoinResponse{MeshID: old.MeshID, Name: old.MeshName, Host: req.Name}, c.end(errRenamed)
}

func (c *copied) takeBack(ctx context.Context) error {
	if at := c.used(ctx); at != "" {
		return api.Errorf(api.CodeRejected, "join as %s: the machine at %s still works with this identity; run ganglion join --name NEW-NAME on one of the two, or switch that one off", c.id.Peer().Host, at)
	}
	return c.agent.store.remove(fileDuplicate)
}

// enrolAs enrols this machine with a new name and key. It creates the token with the cloned
// identity, as the user of any member may.
func (c *copied) enrolAs(ctx context.Context, name string) error {
	token, err := c.token(ctx)
	if err != nil {
		return err
	}
	key, err := c.joinKey(name)
	if err != nil {
		return err
	}
	st := c.agent.store
	if err := st.save(fileJoinKey, key); err != nil { // a join that is cut short can be repeated by hand
		return err
	}
	cfg := c.agent.cfg
	cfg.Name = name
	id, peers, err := enrol(ctx, &cfg, key, c.Peers, token)
	if err != nil {
		return err
	}
	askHolder(ctx, c.links, c.life, c.id.Peer().Host, c.duplicate, true)
	// Until the identity is saved, a crash leaves a host without a mesh, never the state of one
	// host with the identity of another.
	if err := st.save(fileRenamed, newName{From: c.agent.configured, To: name}); err != nil {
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
	if err := cfg.keepNetwork(st, peers); err != nil {
		return err
	}
	if err := trust.SaveIdentity(st.path(dirIdentity), id); err != nil {
		return err
	}
	return st.remove(fileJoinKey)
}

// joinKey returns the key to enrol with under name. A retry gets the same key, because the mesh
// may have enrolled it although the answer was lost.
func (c *copied) joinKey(name string) (joinKey, error) {
	if c.keyName != name {
		key, err := newJoinKey(name)
		if err != nil {
			return key, err
		}
		c.keyName, c.key = name, key
	}
	return c.key, nil
}

func (c *copied) token(ctx context.Context) (string, error) {
	if c.id.Peer().Role == trust.RoleWorker {
		return "", api.Errorf(api.CodeDenied, "join: a worker cannot make a token; run ganglion leave, set another name, then ganglion join SEED --token T")
	}
	err := error(api.Errorf(api.CodeNoLeader, "join: no other host of the mesh is known; run ganglion leave, then ganglion join SEED --token T"))
	for _, addr := range c.Peers {
		var t api.Token
		if err = c.links.Client(addr).Post(ctx, "/v1/tokens", nil, api.TokenRequest{Role: trust.RoleAgent}, &t); err == nil {
			return t.Token, nil
		}
	}
	return "", err
}

// newName is the name that a machine got by ganglion join --name. It holds for as
// long as the configuration gives the name that it had before.
type newName struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// renamed returns the name of the host whose configuration says name.
func (s *store) renamed(name string, log *slog.Logger) (string, error) {
	var n newName
	if err := durable.ReadOrSetAside(s.path(fileRenamed), fileFormat, &n, log, "the name in the configuration holds"); err != nil || n.From != name || !nameRE.MatchString(n.To) {
		return name, err
	}
	return n.To, nil
}
