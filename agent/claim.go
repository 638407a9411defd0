package agent

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/enrolment"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// errClaimed is the error for a second init or join on this host. The first request has saved an identity on disk, which
// must not be replaced.
var errClaimed = api.Errorf(api.CodeRejected, "this host is being made a member of a mesh already; look with ganglion mesh")

// membershipClaim ensures that a host becomes a member only once per run of the agent, even if init and join race.
type membershipClaim struct {
	mu    sync.Mutex
	taken bool
}

// becomeMemberOnce calls saveIdentity and marks the claim as taken. It returns errClaimed if the claim is already taken. If saveIdentity
// fails, the claim stays free.
func (c *membershipClaim) becomeMemberOnce(saveIdentity func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.taken {
		return errClaimed
	}
	err := saveIdentity()
	c.taken = err == nil
	return err
}

// createMesh creates a new mesh with this host as its first member. It saves the mesh's initial Raft commands before the
// host's identity, so that the next start can recover from a crash in between. The optional done channel receives the result
// of setting up the membership.
func (a *Agent) createMesh(name string, done chan error) (*trust.Identity, error) {
	if err := cmp.Or(api.Invalid(a.cfg.checkName()), checkClockAfterBuild(time.Now(), a.cfg.Built)); err != nil {
		return nil, err
	}
	id, founding, err := enrolment.NewMesh(name, a.cfg.Name, a.cfg.seams().Release().Level, a.cfg.seams().CertificateLifetime())
	if err != nil {
		return nil, err
	}
	return id, a.claim.becomeMemberOnce(func() error {
		if err := a.store.save(fileFounding, founding); err != nil {
			return err
		}
		return a.saveAndActivateIdentity(admittedIdentity{id: id, founding: founding, done: done})
	})
}

// join enrols this host through one of the seeds and saves the identity. It saves the key
// first: an interrupted join is repeated with the same key, by which the mesh recognises the
// host.
func (a *Agent) join(ctx context.Context, seeds []string, token string, done chan error) (*trust.Identity, error) {
	if err := a.cfg.checkName(); err != nil {
		return nil, api.Invalid(err)
	}
	key, err := a.joinKey()
	if err != nil {
		return nil, err
	}
	id, peers, err := enrol(ctx, &a.cfg, key, seeds, token)
	if err != nil {
		return nil, err
	}

	return id, a.claim.becomeMemberOnce(func() error {
		if err := a.store.save(filePeers, peers); err != nil {
			return err
		}
		if err := a.cfg.saveMeshNetwork(a.store, peers); err != nil {
			return err
		}
		if err := a.store.remove(fileFounding); err != nil { // an interrupted "ganglion init" may have left this file behind
			return err
		}
		return a.saveAndActivateIdentity(admittedIdentity{id: id, done: done})
	})
}

// saveAndActivateIdentity writes the host's identity to disk and passes it to Agent.runMember. Call it only inside
// membershipClaim.becomeMemberOnce. That limits it to one identity, which fits in the channel's buffer without blocking.
func (a *Agent) saveAndActivateIdentity(adm admittedIdentity) error {
	if err := a.saveNewIdentity(adm.id); err != nil {
		return err
	}
	a.admit <- adm
	return errors.Join(a.store.remove(fileJoinKey), a.store.remove(fileDeparture)) // the saved identity now contains the join key
}

// saveNewIdentity writes the identity of a new host to disk. It records the consent to host blocks first, so that a crash
// leaves no member without it.
func (a *Agent) saveNewIdentity(id *trust.Identity) error {
	if a.cfg.HostBlocksOnJoin {
		if err := a.store.save(fileHostBlocks, true); err != nil {
			return err
		}
	}
	return trust.SaveIdentity(a.store.path(dirIdentity), id)
}

// joinKey returns the key with which this host joins, and creates it on first use.
func (a *Agent) joinKey() (enrolment.HostKeyAndCSR, error) {
	a.claim.mu.Lock()
	defer a.claim.mu.Unlock()
	var k enrolment.HostKeyAndCSR
	if a.claim.taken {
		return k, errClaimed
	}
	err := durable.ReadOrQuarantine(a.store.path(fileJoinKey), fileFormat, &k, a.cfg.Logger, "this host enrols with a new key")
	if err != nil || len(k.Key) > 0 {
		return k, err
	}
	if k, err = enrolment.NewHostKeyAndCSR(a.cfg.Name); err != nil {
		return k, err
	}
	return k, a.store.save(fileJoinKey, k)
}

// createMeshWhenClockIsSet waits until the clock is plausible, and then creates the mesh that the configuration asks for.
func (a *Agent) createMeshWhenClockIsSet(ctx context.Context) error {
	var retry sleep.Backoff
	for {
		err := checkClockAfterBuild(time.Now(), a.cfg.Built)
		if err == nil {
			break
		}
		a.cfg.Logger.Warn("no mesh yet; trying again", "error", err)
		if !retry.Wait(ctx) {
			return nil
		}
	}

	_, err := a.createMesh(a.cfg.MeshName, nil)
	if errors.Is(err, errClaimed) { // an init or join through the local socket won the race
		return nil
	}
	return err
}

// joinWithRetry enrols this host through the configured seeds. It retries with jitter until ctx ends or the host has
// become a member, which may also happen through the socket.
func (a *Agent) joinWithRetry(ctx context.Context) {
	var retry sleep.Backoff
	for {
		token, err := enrolment.ReadToken(a.cfg.TokenFile)
		if err == nil && !a.departure.refusesToken(token) {
			if _, err = a.join(ctx, a.cfg.Seeds, token, nil); err == nil {
				return
			}
		}
		if errors.Is(err, errClaimed) || ctx.Err() != nil {
			return
		}
		if err != nil {
			a.cfg.Logger.Warn("not joined yet; trying again", "error", err)
		}
		if !retry.Wait(ctx) {
			return
		}
	}
}
