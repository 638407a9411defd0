package agent

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/trust"
)

// errClaimed answers a second request to make this host a member. The first one
// has an identity on disk, which nothing may replace.
var errClaimed = api.Errorf(api.CodeRejected, "this host is being made a member of a mesh already; look with ganglion mesh")

// claim ensures that a host becomes a member only once per run of the agent, even if init and
// join race.
type claim struct {
	mu    sync.Mutex
	taken bool
}

// make calls keep unless the host has an identity. If keep fails the host may be
// claimed again.
func (c *claim) make(keep func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.taken {
		return errClaimed
	}
	err := keep()
	c.taken = err == nil
	return err
}

// found creates a mesh. It saves the founding commands before the identity, so that the next
// start recovers from a crash in between. done, if not nil, receives the result of newMember.
func (a *Agent) found(name string, done chan error) (*trust.Identity, error) {
	if err := checkClock(time.Now(), a.cfg.Built); err != nil {
		return nil, err
	}
	id, founding, err := found(name, a.cfg.Name, a.cfg.Seams.certificateLife())
	if err != nil {
		return nil, err
	}
	return id, a.claim.make(func() error {
		if err := a.store.save(fileFounding, founding); err != nil {
			return err
		}
		return a.admitAs(admission{id: id, founding: founding, done: done})
	})
}

// join enrols this host through one of the seeds and saves the identity. It saves the key
// first: an interrupted join is repeated with the same key, by which the mesh recognises the
// host.
func (a *Agent) join(ctx context.Context, seeds []string, token string, done chan error) (*trust.Identity, error) {
	key, err := a.joinKey()
	if err != nil {
		return nil, err
	}
	id, peers, err := enrol(ctx, &a.cfg, key, seeds, token)
	if err != nil {
		return nil, err
	}
	return id, a.claim.make(func() error {
		if err := a.store.save(filePeers, peers); err != nil {
			return err
		}
		if err := a.cfg.keepNetwork(a.store, peers); err != nil {
			return err
		}
		if err := a.store.remove(fileFounding); err != nil { // left by an interrupted init
			return err
		}
		return a.admitAs(admission{id: id, done: done})
	})
}

// admitAs saves an identity and passes it to Agent.live. The caller holds the claim, so the
// send does not block.
func (a *Agent) admitAs(adm admission) error {
	if err := trust.SaveIdentity(a.store.path(dirIdentity), adm.id); err != nil {
		return err
	}
	a.admit <- adm
	return a.store.remove(fileJoinKey) // it is part of the identity now
}

// joinKey returns the key with which this host joins, and creates it on first use.
func (a *Agent) joinKey() (joinKey, error) {
	a.claim.mu.Lock()
	defer a.claim.mu.Unlock()
	var k joinKey
	if a.claim.taken {
		return k, errClaimed
	}
	err := durable.ReadOrSetAside(a.store.path(fileJoinKey), fileFormat, &k, a.cfg.Logger, "this host enrols with a new key")
	if err != nil || len(k.Key) > 0 {
		return k, err
	}
	if k, err = newJoinKey(a.cfg.Name); err != nil {
		return k, err
	}
	return k, a.store.save(fileJoinKey, k)
}

// foundForEver creates a mesh as the configuration says, as soon as the clock is set.
func (a *Agent) foundForEver(ctx context.Context) error {
	var retry pause.Backoff
	for {
		err := checkClock(time.Now(), a.cfg.Built)
		if err == nil {
			break
		}
		a.cfg.Logger.Warn("no mesh yet; trying again", "error", err)
		if !retry.Wait(ctx) {
			return nil
		}
	}
	_, err := a.found(a.cfg.MeshName, nil)
	if errors.Is(err, errClaimed) { // a request through the socket was first
		return nil
	}
	return err
}

// joinForEver enrols through the configured seeds, retried with jitter until the
// host is a member, by whatever way, or ctx ends.
func (a *Agent) joinForEver(ctx context.Context) {
	var retry pause.Backoff
	for {
		token, err := readToken(a.cfg.TokenFile)
		if err == nil {
			_, err = a.join(ctx, a.cfg.Seeds, token, nil)
		}
		if err == nil || errors.Is(err, errClaimed) || ctx.Err() != nil {
			return
		}
		a.cfg.Logger.Warn("not joined yet; trying again", "error", err)
		if !retry.Wait(ctx) {
			return
		}
	}
}
