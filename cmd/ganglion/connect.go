package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/url"
	"os"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/trust"
)

// Where an agent listens by default.
const (
	defaultSocket = "/run/ganglion/agent.sock"
	defaultAddr   = "unix://" + defaultSocket
)

// dial returns a client of the agent that GANGLION_ADDR picks. Nothing is sent
// yet.
func (c *cli) dial() (*api.Client, error) {
	if c.client != nil {
		return c.client(), nil
	}
	addr := c.getenv("GANGLION_ADDR")
	if addr == "" {
		addr = defaultAddr
	}
	var cfg *tls.Config
	if strings.HasPrefix(addr, "https:") {
		var err error
		if cfg, err = c.clientTLS(addr); err != nil {
			return nil, usage(err)
		}
	}
	client, err := api.Dial(addr, cfg)
	return client, usage(err)
}

func (c *cli) getenv(key string) string {
	v, _ := c.env(key)
	return v
}

// clientTLS reads the credentials for calling a remote mesh port. Peers are verified by
// the mesh's own authority and their role, not by host names: see
// trust.Identity.ClientTLS.
func (c *cli) clientTLS(addr string) (*tls.Config, error) {
	var pems [3][]byte
	for i, key := range credentialVars {
		path := c.credentialPath(i)
		if path == "" {
			return nil, fmt.Errorf("connect agent %s: %s is not set; https needs GANGLION_CERT, GANGLION_KEY and GANGLION_CA, or ganglion login", addr, key)
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("connect agent %s: %s: %w", addr, key, err)
		}
		pems[i] = textfile.Decode(b)
	}
	peer, err := peerOfPEM(pems[0])
	if err != nil {
		return nil, fmt.Errorf("connect agent %s: GANGLION_CERT: %w", addr, err)
	}
	id, err := trust.NewIdentity(trust.Credentials{
		MeshID: peer.MeshID, Role: peer.Role, Host: peer.Host,
		CertPEM: pems[0], KeyPEM: pems[1], CAPEM: pems[2],
	})
	if err != nil {
		return nil, fmt.Errorf("connect agent %s: %w", addr, err)
	}
	return id.ClientTLS(trust.ALPNH2), nil
}

// peerOfPEM returns the holder of a certificate.
func peerOfPEM(b []byte) (trust.Peer, error) {
	block, _ := pem.Decode(b)
	if block == nil || block.Type != "CERTIFICATE" {
		return trust.Peer{}, fmt.Errorf("the file holds no certificate in PEM form")
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return trust.Peer{}, err
	}
	return trust.PeerOf(tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}})
}

// get reads path from the agent that was picked.
func (c *cli) get(ctx context.Context, path string, out any) error {
	return c.read(ctx, path, nil, out)
}

// read asks the agent for one answer.
func (c *cli) read(ctx context.Context, path string, query url.Values, v any) error {
	client, err := c.dial()
	if err != nil {
		return err
	}
	defer client.CloseIdle()
	return client.Get(ctx, path, query, v)
}

// post sends one write, under an idempotency key, to the agent that was picked.
func (c *cli) post(ctx context.Context, path string, in, out any) error {
	client, err := c.dial()
	if err != nil {
		return err
	}
	defer client.CloseIdle()
	return client.PostOnce(ctx, path, newKey(), in, out)
}
