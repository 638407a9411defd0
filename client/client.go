// Package client deploys to a ganglion mesh and observes it. The ganglion command and the
// dashboard make the same calls.
//
// [Connect] returns a [Client]. [Client.Load] reads a [Declaration], [Client.Plan] previews it,
// and [Client.Apply] packs, pushes and commits it. Each call that changes what runs returns a
// [Change], whose Wait ends when the hosts have carried the change out, or with a [ChangeError].
//
// [api.CodeOf] classifies all other errors. Invalid input has the code [api.CodeInvalid].
package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/credentials"
)

// The agent's answers that come from the state of the mesh.
type (
	// AppStatus is the status of an app.
	AppStatus = topology.AppStatus
	// CopyStatus is the status of one copy of an app.
	CopyStatus = topology.CopyStatus
	// Preview is the result of a plan.
	Preview = topology.Preview
)

// DefaultSocket is where an agent listens unless it is configured otherwise.
const DefaultSocket = "/run/ganglion/agent.sock"

// Config configures a Client. The zero value calls the agent that the ganglion command calls.
type Config struct {
	// Addr is unix:PATH or https://HOST:PORT. The default is GANGLION_ADDR, or else DefaultSocket.
	// https uses the credentials of ganglion login, or GANGLION_CERT, GANGLION_KEY and GANGLION_CA.
	Addr string
	// Agent is an existing connection to use in place of Addr.
	Agent *api.Client
	// LookupEnv reads those variables and the variables of Compose files. Nil: os.LookupEnv.
	LookupEnv func(string) (string, bool)
	// Vars holds the values that Load gives to the variables of HCL files and Go programs, as --var does.
	Vars map[string]string
	// Stdin is read by PushImage, and by Load for the path "-". Nil: os.Stdin.
	Stdin io.Reader
	// Notify gets progress and warnings, on the goroutine of the call. Nil: they are dropped.
	Notify func(Notice)
}

// Client calls one agent, which passes requests on to the leader. It is safe for concurrent use.
type Client struct {
	cfg   Config
	agent func() (*api.Client, error)
}

// Connect returns a client whose agent has answered.
func Connect(ctx context.Context, cfg Config) (*Client, error) {
	c := New(cfg)
	if _, err := c.Version(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// New returns a client that connects at the first call that needs an agent. Load, Validate and
// PlanFrom need none.
func New(cfg Config) *Client {
	if cfg.LookupEnv == nil {
		cfg.LookupEnv = os.LookupEnv
	}
	if cfg.Stdin == nil {
		cfg.Stdin = os.Stdin
	}
	if cfg.Notify == nil {
		cfg.Notify = func(Notice) {}
	}
	return &Client{cfg: cfg, agent: sync.OnceValues(cfg.dial)}
}

func (cfg Config) dial() (*api.Client, error) {
	if cfg.Agent != nil {
		return cfg.Agent, nil
	}
	getenv := func(key string) string {
		value, _ := cfg.LookupEnv(key)
		return value
	}
	addr := cmp.Or(cfg.Addr, getenv("GANGLION_ADDR"), "unix://"+DefaultSocket)
	var identity *tls.Config
	if strings.HasPrefix(addr, "https:") {
		var err error
		if identity, err = credentials.TLS(getenv, addr); err != nil {
			return nil, api.Invalid(err)
		}
	}
	agent, err := api.Dial(addr, identity)
	return agent, api.Invalid(err)
}

// API returns the connection to the agent, for requests that have no method here.
func (c *Client) API() (*api.Client, error) { return c.agent() }

// Close closes idle connections. A later call opens a new one.
func (c *Client) Close() {
	if agent, err := c.agent(); err == nil {
		agent.CloseIdle()
	}
}
