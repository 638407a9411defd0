// Package enrolment gives a host its identity in a mesh. NewMesh creates the identity of the first host. Every other host
// calls Enrol, which presents a join token to the join server of an existing member. The agent stores the identity.
package enrolment

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/address"
	"github.com/ganglion-mesh/ganglion/internal/lib/readlimit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// HostKeyAndCSR holds the private key with which a host joins a mesh, and its certificate signing request.
type HostKeyAndCSR struct {
	Key []byte `json:"key"` // private key, PEM-encoded
	CSR []byte `json:"csr"` // certificate signing request, PEM-encoded
}

// NewHostKeyAndCSR creates a key for the host called host.
func NewHostKeyAndCSR(host string) (HostKeyAndCSR, error) {
	csr, key, err := trust.NewCSR(host)
	return HostKeyAndCSR{Key: key, CSR: csr}, err
}

// Config describes a host that joins a mesh.
type Config struct {
	Host        string // the name to enrol under
	Key         HostKeyAndCSR
	Dialer      mesh.Dialer
	DefaultPort int // port to use for a seed address that has none

	// Addrs lists this host's IP addresses, and Advertise is the one that it advertises. With them the seed host detects an
	// address that both hosts have; see trust.JoinRequest. Both are optional.
	Addrs     []netip.Addr
	Advertise netip.Addr
}

// Enrol exchanges a join token for an identity, through the first seed that answers. It skips unreachable seeds, and
// stops at a refusal that a retry would not change. It also returns the gossip addresses of members.
func Enrol(ctx context.Context, cfg Config, seeds []string, token string) (*trust.Identity, []string, error) {
	t, err := trust.ParseToken(token)
	if err != nil {
		return nil, nil, api.Errorf(api.CodeInvalid, "%v", err)
	}
	if t.Role != trust.RoleAgent && t.Role != trust.RoleWorker {
		return nil, nil, api.Errorf(api.CodeInvalid, "join mesh: token %s is for an operator and admits no host; use it with ganglion login", t.ID)
	}

	hostID, err := mesh.CSRID(cfg.Key.CSR)
	if err != nil {
		return nil, nil, err
	}
	req := trust.JoinRequest{TokenID: t.ID, Secret: t.Secret, Host: cfg.Host, HostID: hostID, CSR: cfg.Key.CSR, Renews: true}
	req.Addrs, req.Advertise = cfg.Addrs, cfg.Advertise

	var failures []error
	dialFailed := false
	for _, seed := range seeds {
		resp, err := trust.JoinVia(ctx, cfg.Dialer.Dial, address.WithPort(seed, cfg.DefaultPort), t, req)
		if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
			dialFailed = true
		}
		if errors.Is(err, context.DeadlineExceeded) { // hide the error's type, or mesh.APIError would report the timeout as a lost quorum
			err = errors.New(err.Error())
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w%s", seed, err, seedIsOwnAddressHint(seed, req.Addrs, err)))
			var refused *trust.JoinRefused
			if errors.As(err, &refused) && !refused.Retry || errors.Is(err, trust.ErrOtherMesh) {
				break
			}
			continue
		}
		id, err := trust.NewIdentity(trust.Credentials{
			MeshID: resp.MeshID, MeshName: resp.MeshName, Host: cfg.Host, HostID: req.HostID, Role: resp.Role,
			CertPEM: resp.Cert, KeyPEM: cfg.Key.Key, CAPEM: resp.CA, GossipKey: resp.GossipKey,
		})
		return id, resp.Seeds, err
	}

	err = fmt.Errorf("join mesh as %s: %w", cfg.Host, errors.Join(failures...))
	if dialFailed {
		err = seedDialError{err}
	}
	return nil, nil, err
}

// seedDialError wraps the error of a join, so that API clients get it with DialFailed set.
type seedDialError struct{ error }

func (e seedDialError) Unwrap() []error {
	return []error{&api.Error{Code: api.CodeInternal, Message: e.Error(), DialFailed: true}, e.error}
}

// seedIsOwnAddressHint explains a refused connection to a seed that has one of this host's addresses.
func seedIsOwnAddressHint(seed string, localAddrs []netip.Addr, err error) string {
	at, bad := netip.ParseAddrPort(address.WithPort(seed, 0))
	if bad != nil || !errors.Is(err, syscall.ECONNREFUSED) || !slices.Contains(localAddrs, at.Addr()) {
		return ""
	}
	return fmt.Sprintf(" (%s is an address of this host too; name the seed by its address in a network that the two share)", at.Addr())
}

// ReadToken reads a token file.
func ReadToken(path string) (string, error) {
	b, err := readlimit.File(path, readlimit.Credentials)
	if err != nil {
		return "", fmt.Errorf("read token_file: %w", err)
	}
	return strings.TrimSpace(string(textfile.Decode(b))), nil
}
