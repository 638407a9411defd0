package enrolment

import (
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// NewMesh creates the CA and gossip key of a new mesh, and the identity of its first host. It also returns the
// commands that the first Raft server must commit. The mesh begins at the given level, which is that of the first host.
func NewMesh(name, host string, level uint, certLifetime time.Duration) (*trust.Identity, []state.Command, error) {
	meshID := mesh.NewID()
	authority, err := trust.NewAuthority(meshID, name)
	if err != nil {
		return nil, nil, err
	}
	gossipKey := make([]byte, state.GossipKeyBytes)
	rand.Read(gossipKey) //nolint:errcheck // never fails

	key, err := NewHostKeyAndCSR(host)
	if err != nil {
		return nil, nil, err
	}
	hostID, err := mesh.CSRID(key.CSR)
	if err != nil {
		return nil, nil, err
	}
	cert, err := authority.SignHost(key.CSR, host, time.Now(), certLifetime)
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

	return id, []state.Command{
		{Found: &state.InitializeMesh{MeshID: meshID, Name: name, CACert: authority.CertPEM, CAKey: authority.KeyPEM, GossipKey: gossipKey}},
		{SetLevel: &state.RaiseFeatureLevel{Level: level}},
		{EnrolHost: &state.EnrolHost{Name: host, ID: hostID}},
	}, nil
}

// CheckBootstrapCommands checks the founding commands against the identity: a wrong key would be
// committed permanently.
func CheckBootstrapCommands(id *trust.Identity, cmds []state.Command) error {
	if len(cmds) == 0 {
		return nil
	}
	c, f := id.Credentials(), cmds[0].Found
	if f == nil || f.MeshID != c.MeshID || f.Name != c.MeshName || string(f.CACert) != string(c.CAPEM) || string(f.GossipKey) != string(c.GossipKey) {
		return fmt.Errorf("check commands that found the mesh: %w: they are not of mesh %s", durable.ErrDamaged, c.MeshID)
	}
	if _, err := tls.X509KeyPair(f.CACert, f.CAKey); err != nil {
		return fmt.Errorf("check commands that found the mesh: %w: %w", durable.ErrDamaged, err)
	}
	return nil
}
