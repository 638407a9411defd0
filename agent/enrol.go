package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/trust"
)

// joinKey is the key that a host enrols with, and the request to sign it.
type joinKey struct {
	Key []byte `json:"key"` // PEM
	CSR []byte `json:"csr"` // PEM
}

func newJoinKey(host string) (joinKey, error) {
	csr, key, err := trust.NewCSR(host)
	return joinKey{Key: key, CSR: csr}, err
}

// found makes the trust of a new mesh and the identity of its first host. The
// state that the first Raft server will hold comes back as commands.
func found(name, host string, life time.Duration) (*trust.Identity, []topology.Command, error) {
	meshID := mesh.NewID()
	authority, err := trust.NewAuthority(meshID, name)
	if err != nil {
		return nil, nil, err
	}
	gossipKey := make([]byte, topology.GossipKeyBytes)
	rand.Read(gossipKey) //nolint:errcheck // never fails
	key, err := newJoinKey(host)
	if err != nil {
		return nil, nil, err
	}
	hostID, err := mesh.CSRID(key.CSR)
	if err != nil {
		return nil, nil, err
	}
	cert, err := authority.SignHost(key.CSR, host, time.Now(), life)
	if err != nil {
		return nil, nil, err
	}
	id, err := trust.NewIdentity(trust.Credentials{
		MeshID: meshID, MeshName: name, Host: host, HostID: hostID, Role: trust.RoleAgent,
		CertPEM: cert, KeyPEM: key.Key, CAPEM: authority.CertPEM, GossipKey: gossipKey,
	})
	if err != nil {
		return nil, nil, err
	}
	return id, []topology.Command{
		{Found: &topology.Found{MeshID: meshID, Name: name, CACert: authority.CertPEM, CAKey: authority.KeyPEM, GossipKey: gossipKey}},
		{SetLevel: &topology.SetLevel{Level: topology.Level}}, // a new mesh has no voter of an earlier release
		{EnrolHost: &topology.EnrolHost{Name: host, ID: hostID}},
	}, nil
}

// enrol trades a token for an identity through the first seed that answers. It skips
// unreachable seeds, and stops at a final refusal.
func enrol(ctx context.Context, cfg *Config, key joinKey, seeds []string, token string) (*trust.Identity, []string, error) {
	t, err := trust.ParseToken(token)
	if err != nil {
		return nil, nil, api.Errorf(api.CodeInvalid, "%v", err)
	}
	if t.Role != trust.RoleAgent && t.Role != trust.RoleWorker {
		return nil, nil, api.Errorf(api.CodeInvalid, "join mesh: token %s is for an operator and admits no host; use it with ganglion login", t.ID)
	}
	hostID, err := mesh.CSRID(key.CSR)
	if err != nil {
		return nil, nil, err
	}
	req := trust.JoinRequest{TokenID: t.ID, Secret: t.Secret, Host: cfg.Name, HostID: hostID, CSR: key.CSR, Renews: true}
	req.Addrs, req.Advertise = cfg.joinAddrs()
	var failures []error
	for _, seed := range seeds {
		resp, err := trust.JoinVia(ctx, cfg.network().Dial, withPort(seed, DefaultPorts().Mesh), t, req)
		if errors.Is(err, context.DeadlineExceeded) { // mesh.APIError would blame the quorum
			err = errors.New(err.Error())
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w%s", seed, err, ownSeedHint(seed, req.Addrs, err)))
			var refused *trust.JoinRefused
			if errors.As(err, &refused) && !refused.Retry || errors.Is(err, trust.ErrOtherMesh) {
				break
			}
			continue
		}
		id, err := trust.NewIdentity(trust.Credentials{
			MeshID: resp.MeshID, MeshName: resp.MeshName, Host: cfg.Name, HostID: req.HostID, Role: resp.Role,
			CertPEM: resp.Cert, KeyPEM: key.Key, CAPEM: resp.CA, GossipKey: resp.GossipKey,
		})
		return id, resp.Seeds, err
	}
	return nil, nil, fmt.Errorf("join mesh as %s: %w", cfg.Name, errors.Join(failures...))
}

// withPort adds the port to an address that names none.
func withPort(addr string, port int) string {
	if _, _, err := net.SplitHostPort(addr); err == nil {
		return addr
	}
	return net.JoinHostPort(strings.Trim(addr, "[]"), strconv.Itoa(port))
}

// readToken reads a token file.
func readToken(path string) (string, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("read token_file: %w", err)
	}
	return strings.TrimSpace(string(textfile.Decode(b))), nil
}
