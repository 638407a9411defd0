// Package client deploys to a ganglion mesh and observes it. [Connect] returns a [Client]:
//
//	mesh, err := client.Connect(ctx, client.Config{})
//	declared, err := mesh.Load(ctx, "web.hcl")
//	change, err := mesh.Apply(ctx, declared)
//	result, err := change.Wait(ctx, 0)
//
// [Client.Load] reads a [Declaration], [Client.Plan] previews it, and [Client.Apply] packs, pushes and commits it. Each call
// that changes what runs returns a [Change], whose Wait ends when the hosts have carried the change out, or with a
// [ChangeError]. [Client.Status], [Client.Watch], [Client.Logs], [Client.Events] and [Client.Troubles] observe the mesh.
//
// [api.CodeOf] classifies all other errors. Invalid input has the code [api.CodeInvalid].
//
// docs/go.md lists the calls that stay compatible. The others serve the ganglion command, and may change in any release.
package client

import (
	"context"
	"io"
	"net/http"
	"os"
	"sync"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// These aliases name the types in which the agent reports the state of the mesh.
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

// Config configures a Client. With the zero value, the client finds its agent in the same way as the ganglion CLI.
type Config struct {
	// Addr is the agent's address: unix:PATH, or one or more https://HOST:PORT separated by commas. The default is
	// GANGLION_ADDR. Without that, a host of a mesh uses DefaultSocket, and another machine uses the hosts of its saved
	// login. https uses the credentials of ganglion login, or GANGLION_CERT, GANGLION_KEY and GANGLION_CA.
	Addr string
	// Login is the name of a login, as for --login. The default is GANGLION_LOGIN.
	Login string
	// Root is a transport to the local socket of any host of the mesh. When the client uses https, Root carries the
	// requests that no access token permits. Nil: such requests are refused.
	Root http.RoundTripper
	// LookupEnv reads the GANGLION_* variables and the variables of Compose files. Nil: os.LookupEnv.
	LookupEnv func(string) (string, bool)
	// Vars holds the values that Load gives to the variables of HCL files and Go programs, as --var does.
	Vars map[string]string
	// Stdin is read by PushImage, and by Load for the path "-". Nil: os.Stdin.
	Stdin io.Reader
	// Notify gets progress and warnings, on the goroutine of the call. Nil: they are dropped.
	Notify func(Notice)
	// NotifyHost receives a message when calls fail over to another host, or a stream is interrupted. It may be called
	// from several goroutines at once. Nil: the messages are dropped.
	NotifyHost func(text string)

	existingConnection
}

// existingConnection is a connection that the command or a test has opened. It replaces Addr.
type existingConnection = hidden.Field[*wire.Client]

// Client calls one agent, which forwards requests to the leader. With a login or several addresses it fails over to
// another host when that agent fails, and no write is carried out twice. It is safe for concurrent use.
type Client struct {
	cfg        Config
	connection func() (connection, error)

	connector
}

// connector lets wire.Of return the connection of a Client.
type connector = hidden.Field[wire.Connector]

// Connect returns a client whose agent has answered.
func Connect(ctx context.Context, cfg Config) (*Client, error) {
	c := New(cfg)
	if _, err := c.Version(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// New returns a client that connects at the first call that needs an agent. Load, Validate and PlanFrom work without an
// agent.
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
	if cfg.NotifyHost == nil {
		cfg.NotifyHost = func(string) {}
	}
	c := &Client{cfg: cfg, connection: sync.OnceValues(cfg.dial)}
	*hidden.In(c) = c.apiClient
	return c
}

func (c *Client) apiClient() (*wire.Client, error) {
	conn, err := c.connection()
	return conn.agent, err
}

// Close closes idle connections. A later call opens a new one.
func (c *Client) Close() {
	if agent, err := c.apiClient(); err == nil {
		agent.CloseIdle()
	}
}
