package secrets

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// askTimeout bounds one request to another host.
const askTimeout = 3 * time.Second

// errNoKey means that every other Raft server has answered, and none has the requested key.
var errNoKey = errors.New("no voter has the key")

// IsLost reports whether an error of Fetch means that no Raft server has one of the requested keys.
func IsLost(err error) bool { return errors.Is(err, errNoKey) }

// Run keeps the keys of this host in line with its role until ctx ends. A host with a Raft server
// fetches the keys that the log names. A host without one deletes its keys.
func (v *Vault) Run(ctx context.Context) error {
	var retry sleep.Backoff
	for {
		moved := v.cfg.Mesh.Raft.Changed()
		var changed <-chan struct{}
		var needed []string
		var err error
		if node := v.cfg.Mesh.Raft.Node(); node != nil {
			st := node.State()
			changed, needed = node.Changed(st.Revision()), state.SecretsOf(st).Keys()
			err = v.Fetch(ctx, needed)
		} else {
			err = v.deleteKeysOnceReplicated(ctx)
		}

		v.cfg.Tags.Set(mesh.TagSecretKeys, digestOfKeys(v.keysWithIDs(needed)))
		var retryTimer <-chan time.Time
		if err != nil {
			v.cfg.Logger.Debug("update the keys of secrets", "error", err)
			retryTimer = time.After(retry.Next())
		} else {
			retry.Reset()
		}

		select {
		case <-ctx.Done():
			return nil
		case <-moved:
		case <-changed:
		case <-v.added:
		case <-retryTimer:
		}
	}
}

// digestOfKeys identifies a set of keys by their ids; empty for none.
func digestOfKeys(keys []key) string {
	if len(keys) == 0 {
		return ""
	}
	var ids []string
	for _, k := range keys {
		ids = append(ids, k.id())
	}
	slices.Sort(ids)
	sum := sha256.Sum256([]byte(strings.Join(ids, ",")))
	return hex.EncodeToString(sum[:4])
}

func (v *Vault) add(k key) error {
	defer wakeup.Send(v.added)
	return v.keys.add(k)
}

// otherServers returns the other servers in this host's Raft configuration.
func (v *Vault) otherServers() []consensus.Peer {
	node := v.cfg.Mesh.Raft.Node()
	if node == nil {
		return nil
	}
	st := node.Status()
	return slices.DeleteFunc(st.Peers, func(p consensus.Peer) bool { return p.ID == st.ID })
}

// Fetch gets the keys that this host lacks from the other Raft servers.
func (v *Vault) Fetch(ctx context.Context, ids []string) error {
	missing := v.keys.missingIDs(ids)
	if len(missing) == 0 {
		return nil
	}

	m := v.cfg.Mesh
	proof, err := mesh.AuthorityOf(m.Raft.Node()).SignPayload(keysPurpose, []byte(m.Self.ID()))
	if err != nil {
		return fmt.Errorf("fetch a key of secrets: %w", err)
	}
	req := peerapi.SecretKeysRequest{IDs: missing, Server: m.Raft.ServerID(), Proof: proof}
	err = errors.Join(askAll(ctx, v.otherServers(), func() bool { return len(v.keys.missingIDs(ids)) == 0 }, func(ctx context.Context, p consensus.Peer) error {
		var got peerapi.SecretKeys
		err := v.cfg.Mesh.Links.Client(p.Addr).Post(ctx, "/v1/secret-keys", nil, req, &got)
		for _, k := range got.Keys {
			if err == nil && slices.Contains(missing, key(k).id()) {
				err = v.add(k)
			}
		}
		return err
	})...)

	if len(v.keys.missingIDs(ids)) == 0 {
		return nil
	}
	if err == nil {
		err = errNoKey
	}
	return fmt.Errorf("fetch a key of secrets: %w", err)
}

// keysPurpose is the label included in the signature of a request for the keys that encrypt secrets. It keeps a signature
// made for anything else from being accepted.
const keysPurpose = "secret keys"

// Share answers another host's request for the keys that encrypt secrets. Only Raft servers may have them, so the request
// must name a server in the Raft configuration. It must also be signed with the mesh's CA key, which only Raft servers hold.
// That second check is needed because old-style server IDs are not tied to a host, so anyone could name one. hostID must
// come from the requester's certificate.
func (v *Vault) Share(hostID string, req peerapi.SecretKeysRequest) (peerapi.SecretKeys, error) {
	listed := slices.ContainsFunc(v.otherServers(), func(p consensus.Peer) bool { return p.ID == req.Server })
	if owner := consensus.HostOf(req.Server); !listed || owner != "" && owner != hostID ||
		v.cfg.Mesh.Self.Identity.VerifyCASignature(keysPurpose, []byte(hostID), req.Proof) != nil {
		return peerapi.SecretKeys{}, api.Errorf(api.CodeDenied, "read the keys of secrets: only hosts with a Raft server may")
	}
	return peerapi.SecretKeys{Keys: keyBytes(v.keysWithIDs(req.IDs))}, nil
}

// askAll sends a request to all peers concurrently, and returns their errors. After each reply it calls isDone, and cancels
// the outstanding requests if that returns true.
func askAll(ctx context.Context, peers []consensus.Peer, isDone func() bool, ask func(context.Context, consensus.Peer) error) []error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	errs := make([]error, len(peers))
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() {
			if errs[i] = ask(ctx, p); isDone() {
				cancel()
			}
		})
	}
	wg.Wait()
	return errs
}

// replicateKey returns once a majority of the voters has a key. A value that is committed under the
// key is then as durable as the log.
func (v *Vault) replicateKey(ctx context.Context, id string) error {
	voters := slices.DeleteFunc(v.otherServers(), func(p consensus.Peer) bool { return !p.Voter })
	acks := make(chan struct{}, len(voters))
	enough := func() bool { return 2*(len(acks)+1) > len(voters)+1 }
	errs := askAll(ctx, voters, enough, func(ctx context.Context, p consensus.Peer) error {
		err := v.cfg.Mesh.Links.Client(p.Addr).Post(ctx, "/v1/secret-keys/fetch", nil, peerapi.FetchSecretKeys{IDs: []string{id}}, nil)
		if err == nil {
			acks <- struct{}{}
		}
		return err
	})
	if enough() {
		return nil
	}
	cause := errs[slices.IndexFunc(errs, func(err error) bool { return err != nil })]
	return api.Errorf(api.CodeNoLeader, "store the key of secrets on a majority of the voters: %v; "+
		"nothing was changed; check that all voters run this release (ganglion peers), and try again", cause)
}

// deleteKeysOnceReplicated deletes the keys that encrypt secrets from a host that is no longer a Raft server. It does so
// only after some current voter has confirmed having all the keys in use. Otherwise a host whose Raft log was lost could
// destroy the last copy of the keys, making the secrets in backups unreadable.
func (v *Vault) deleteKeysOnceReplicated(ctx context.Context) error {
	if len(v.keys.all()) == 0 {
		return nil
	}
	m := v.cfg.Mesh
	err := m.Router.TryEachVoter(ctx, askTimeout, func(ctx context.Context, addr string) (bool, error) {
		err := m.Links.Client(addr).Post(ctx, "/v1/secret-keys/fetch", nil, peerapi.FetchSecretKeys{}, nil)
		return err == nil, err
	})
	if err != nil || m.Raft.Node() != nil {
		return err
	}
	return v.keys.deleteAll()
}
