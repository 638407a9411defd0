// Package leaving ends this host's membership in its mesh, either at the host's own request (ganglion leave) or on the
// leader's order (ganglion remove). It stops the copies and leaves gossip. The agent then deletes the identity.
package leaving

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/ingress"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// ErrLeft means that this host has left its mesh. The agent then stops its mesh services.
var ErrLeft = errors.New("left")

// ErrRemoved is the ErrLeft of a host that has not asked to leave.
var ErrRemoved = fmt.Errorf("%w: removed", ErrLeft)

// Config configures a Manager. Every field is required.
type Config struct {
	Mesh        mesh.Membership
	Assignments mesh.Assignments
	Copies      *copies.Manager
	Ingress     *ingress.Manager
	Data        *volumes.Manager
	AppDirs     []string        // parent directories of the copies' directories, which are named <app>/<n>
	OutputDir   string          // holds the output of copies, as <app>/<n>
	Leading     func() bool     // reports whether this host is the leader
	NoLeader    func() error    // returns the error that explains why no leader answers
	ReportNow   chan<- struct{} // cap 1: triggers a report to the leader
	Logger      *slog.Logger
}

// Manager takes this host out of its mesh. Its methods are safe for concurrent use.
type Manager struct {
	cfg  Config
	left chan struct{} // cap 1: this host has left its mesh
	kick chan struct{} // cap 1: the assignments have changed
	last atomic.Pointer[cleanupResult]
}

// New returns a Manager. It does not react to "ganglion remove" until Run is called.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg, left: make(chan struct{}, 1), kick: make(chan struct{}, 1)}
}
