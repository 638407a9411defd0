// Package ingress runs the ingress of one host. Its Manager builds a routing table from the routes and the ready copies, and
// supervises a proxy process that serves the table and the certificates. DESIGN.md has the reasons.
package ingress

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"reflect"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Services provides this host's view of the ready copies.
type Services interface {
	// View returns the services and their ready copies, or false while the host does not know them yet.
	View() (names.View, bool)
	Changed() <-chan struct{}
}

// Secrets provides the certificates.
type Secrets interface {
	// Get returns nil while the host lacks the value.
	Get(name string, version int) ([]byte, error)
	Changed() <-chan struct{}
}

// Config configures a Manager.
type Config struct {
	Dir      string   // directory for the table and the control sockets; it exists only while the ingress does
	Command  []string // command that starts the ingress process; Dir is appended. If empty, none can start
	Bind     string   // loopback address to listen on if hosts share a machine; empty for all addresses
	Services Services
	Secrets  Secrets
	// Reported is called whenever the status of the ingress changes. The argument is the problem to show as a host warning,
	// or "" if there is none.
	Reported func(fault string)
	Rerouted func() // called after each change of the table. Optional.
	Logger   *slog.Logger

	// Driver starts the proxy process. It is nil in simulations. The routing table is then still computed, but no process
	// runs and the ingress always counts as ready.
	Driver  workload.Driver
	Files   workload.SecretFiles
	LogFile func(workload.CopyID) string
	// Traffic counts requests on a simulated host. Optional.
	Traffic func(proxy.Table) []proxy.Traffic
	// Requests returns the stored requests of an app on a simulated host. Optional.
	Requests func(app string) proxy.Records
	// Routes gets each new table of a simulated host. Optional.
	Routes func(proxy.Table)
}

// Manager runs and updates the ingress process of this host. Its methods are safe for concurrent use.
type Manager struct {
	cfg        Config
	program    string // identifies the agent's executable file, to detect an upgrade
	slots      [2]*processSupervisor
	wake       chan struct{} // wakes Run; capacity 1
	adopted    chan []workload.Handle
	tableStore tableStore
	// fetching has an element while stored requests are fetched. The process answers one call at a time, so a queue of
	// readers would delay its tables and fail its health check.
	fetching chan struct{}

	mu       sync.Mutex
	assigned state.HostAssignments
	ended    bool // End was called: the host is leaving its mesh
	current  reportedIngressState
	changed  chan struct{}
	content  proxyConfig // current routing table and certificates; only Run changes them
}

// reportedIngressState is the state of the ingress that the Manager's exported methods report.
type reportedIngressState struct {
	wanted, ready, runs bool
	fault               string
	slot                int // which of the two ingress processes, 0 or 1, is accepting connections
}

// New returns a Manager. It queries the ingress processes that an earlier agent has left running, so that Ready stays true
// across a restart of the agent.
func New(cfg Config) *Manager {
	k := &Manager{cfg: cfg, wake: make(chan struct{}, 1), adopted: make(chan []workload.Handle, 1), changed: make(chan struct{})}
	k.fetching = make(chan struct{}, 1)
	k.tableStore.dir, k.tableStore.log = cfg.Dir, cfg.Logger
	_, err := os.Stat(cfg.Dir)
	k.current.runs = err == nil
	for n := range k.slots {
		k.slots[n] = newProcessSupervisor(&k.cfg, n, k.wake)
	}
	if cfg.Driver == nil {
		return k
	}

	var file unix.Stat_t
	if unix.Stat("/proc/self/exe", &file) == nil { // include the inode: two releases can have the same size and time
		k.program = fmt.Sprint(file.Ino, file.Size, file.Mtim)
	}
	if !k.current.runs {
		return k
	}

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for n, s := range k.slots {
		a, _ := callProcess(ctx, cfg.Dir, n, controlRequest{}) // errors can be ignored: the process's supervisor queries it again later
		s.mayHaveFiles, s.published = true, processStatus{busy: true, ports: a.Ports}
		if s.published.acceptsConnections() {
			k.current.ready, k.current.slot = true, n
		}
		if c, err := readCertificates(certificatesPath(cfg.Files, s.id)); err == nil && (k.content.certificates == nil || s.published.acceptsConnections()) {
			k.content.certificates = &c
		}
	}
	return k
}

// SetAssignments passes the host's current assignments to the Manager. It never blocks.
func (m *Manager) SetAssignments(a state.HostAssignments) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.assigned = a
	wakeup.Send(m.wake)
}

// Adopt hands over the running ingress processes that the driver has found. It must be called once; no process starts before
// that.
func (m *Manager) Adopt(found []workload.Handle) { m.adopted <- found }

// Run maintains the ingress until ctx ends, and leaves its process running.
func (m *Manager) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	if m.cfg.Driver != nil {
		select {
		case found := <-m.adopted:
			m.startProcessSupervisors(ctx, &wg, found)
		case <-ctx.Done():
		}
	}

	for ctx.Err() == nil {
		viewChanged, secretsChanged := m.cfg.Services.Changed(), m.cfg.Secrets.Changed()
		if !m.reconcileIfAssigned() {
			viewChanged, secretsChanged = nil, nil
		}
		select {
		case <-m.wake:
		case <-viewChanged:
		case <-secretsChanged:
		case <-ctx.Done():
		}
	}
	return nil
}

// startProcessSupervisors starts the two supervisors of ingress processes. Two are needed so that an old and a new process can overlap.
// Each takes over the process that an earlier agent left running for it, and any duplicates are killed.
func (m *Manager) startProcessSupervisors(ctx context.Context, wg *sync.WaitGroup, runningProcesses []workload.Handle) {
	var kept [len(m.slots)]workload.Handle
	for _, h := range runningProcesses {
		if n := h.Instance().Spec.ID.N; n < len(kept) && kept[n] == nil {
			kept[n] = h
		} else if err := h.Stop(ctx, 0, 0); err != nil {
			m.cfg.Logger.Warn("end a duplicate of the ingress", "error", err)
		}
	}
	for n, s := range m.slots {
		if kept[n] != nil {
			s.published.busy, s.published.notYetQueried, s.published.version = true, true, kept[n].Instance().Spec.Version
		} else {
			s.published.ports = ports{}
		}
		wg.Go(func() { s.run(ctx, kept[n]) })
	}
}

// reconcileIfAssigned updates the routing table and starts or stops proxy processes to match the assignments. It reports whether this host
// is meant to run an ingress.
func (m *Manager) reconcileIfAssigned() bool {
	m.mu.Lock()
	a, ended := m.assigned, m.ended
	m.mu.Unlock()
	assigned := a.Ingress
	switch {
	case a.MeshID == "" && !ended: // the agent has lost its assignments, so leave a running process alone
		return false
	case assigned == nil || ended || a.Removing || a.Gone != nil:
		m.removeProcessesAndFiles()
		return false
	}

	view, known := m.cfg.Services.View()
	if known { // while the ready copies are unknown, a running process keeps its current table
		m.updateTableAndCertificates(assigned, view)
	}

	if m.cfg.Driver == nil {
		m.publishState(reportedIngressState{wanted: true, ready: true})
		return true
	}

	state := reportedIngressState{wanted: true, runs: true}
	if known {
		state.fault = m.reconcileProxyProcesses(assigned, portConflict(portsOf(assigned), a.Assignments, view))
	}
	for n, s := range m.slots {
		if s.status().ports == portsOf(assigned) {
			state.ready, state.slot = true, n
		}
	}
	m.publishState(state)
	return true
}

// updateTableAndCertificates rebuilds the routing table and the certificates. It hands changes to the processes first, and then stores
// the table on disk.
func (m *Manager) updateTableAndCertificates(assigned *state.IngressOrder, view names.View) {
	previous, earlier := m.content, certificates(nil)
	if previous.certificates != nil {
		earlier = *previous.certificates
	}

	c := previous
	if t := buildTable(assigned, view); c.table == nil || !reflect.DeepEqual(t, *c.table) {
		c.table = &t
	}
	if certs := assignedCertificates(assigned, earlier, m.cfg.Secrets.Get); earlier == nil || !maps.EqualFunc(certs, earlier, bytes.Equal) {
		c.certificates = &certs
	}
	if c == previous {
		return
	}

	if m.setProxyConfig(c); c.table != previous.table && m.cfg.Rerouted != nil {
		m.cfg.Rerouted()
	}
	switch {
	case c.table == previous.table:
	case m.cfg.Driver != nil:
		m.tableStore.store(c.table)
	case m.cfg.Routes != nil:
		m.cfg.Routes(*c.table)
	}
}

func (m *Manager) setProxyConfig(c proxyConfig) {
	m.mu.Lock()
	m.content = c
	m.mu.Unlock()
	for _, s := range m.slots {
		s.setProxyConfig(c)
	}
}

// reconcileProxyProcesses starts the desired proxy process, and stops the old one once the new one accepts connections.
// portConflictReason is non-empty if an app occupies an ingress port. It returns the current problem as a message for users,
// or "".
func (m *Manager) reconcileProxyProcesses(assigned *state.IngressOrder, portConflictReason string) string {
	if len(m.cfg.Command) == 0 {
		return "the ingress does not start: " + workload.ErrNoHelpers.Error()
	}
	spec, slots := m.processSpec(portsOf(assigned)), [2]processStatus{m.slots[0].status(), m.slots[1].status()}
	if slots[0].notYetQueried || slots[1].notYetQueried {
		return ""
	}

	n := chooseProcessForVersion(spec.Version, slots)
	serves := slots[n].version == spec.Version && slots[n].acceptsConnections()
	if serves || !slots[1-n].acceptsConnections() {
		m.slots[1-n].setDesiredSpec(nil)
	}

	if portConflictReason != "" && !serves && slots[1-n].ports != portsOf(assigned) {
		m.slots[n].setDesiredSpec(nil)
		return portConflictReason
	}
	spec.Env[envCertificates] = certificatesPath(m.cfg.Files, m.slots[n].id)
	m.slots[n].setDesiredSpec(&spec)
	return m.slots[n].status().fault
}

// processSpec returns the workload spec of the ingress process. Its version changes with the executable and the ports.
func (m *Manager) processSpec(listenPorts ports) workload.Spec {
	spec := workload.Spec{
		Command: append(slices.Clone(m.cfg.Command), m.cfg.Dir), Generation: 1, SelfHeal: true,
		Env: map[string]string{envHTTP: strconv.Itoa(listenPorts[0]), envHTTPS: strconv.Itoa(listenPorts[1]), envBind: m.cfg.Bind},
	}
	if os.Geteuid() == 0 {
		spec.User = "root" // the process drops root once it has opened its ports
	}
	sum := sha256.Sum256(fmt.Append(nil, m.program, spec.Command, spec.Env))
	spec.Version = fmt.Sprintf("%x", sum[:4])
	return spec
}

// removeProcessesAndFiles ends the processes, and then removes the files.
func (m *Manager) removeProcessesAndFiles() {
	runs := false
	for _, s := range m.slots {
		s.setDesiredSpec(nil)
		runs = runs || s.status().busy
	}
	if !runs && (m.HasProcessOrFiles() || m.content != proxyConfig{}) {
		m.setProxyConfig(proxyConfig{})
		m.tableStore.writer.Wait()
		if err := os.RemoveAll(m.cfg.Dir); err != nil {
			m.cfg.Logger.Warn("remove the table of the ingress", "error", err)
		}
	}
	m.publishState(reportedIngressState{runs: runs})
}

func (m *Manager) publishState(state reportedIngressState) {
	m.mu.Lock()
	same := state == m.current
	if !same {
		close(m.changed)
		m.current, m.changed = state, make(chan struct{})
	}
	m.mu.Unlock()
	if !same {
		m.cfg.Reported(state.fault)
	}
}

func (m *Manager) state() reportedIngressState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.current
}

// Ready reports whether the ingress of this host accepts connections at its ports.
func (m *Manager) Ready() bool { return m.state().ready }

// HasProcessOrFiles reports whether anything of the ingress may be left on this host. It is false only once the proxy processes have
// stopped and their files are removed.
func (m *Manager) HasProcessOrFiles() bool { return m.state().runs }

// Changed returns a channel that is closed at the next change of the ingress's status.
func (m *Manager) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// Report returns the ingress section of this host's report to the leader; nil if the host runs no ingress.
func (m *Manager) Report() *api.IngressReport {
	switch s := m.state(); {
	case s.ready:
		return &api.IngressReport{Ready: true, Why: s.fault}
	case s.wanted:
		return &api.IngressReport{Why: cmp.Or(s.fault, api.IngressStarts)}
	}
	return nil
}

// Traffic returns the requests that the process has counted. A new process counts from zero. A
// host without an ingress has none.
func (m *Manager) Traffic(ctx context.Context) ([]proxy.Traffic, error) {
	m.mu.Lock()
	s, table := m.current, m.content.table
	m.mu.Unlock()
	switch {
	case m.cfg.Driver == nil && m.cfg.Traffic != nil && table != nil:
		return m.cfg.Traffic(*table), nil
	case m.cfg.Driver == nil || !s.wanted && !s.ready:
		return nil, nil
	case !s.ready:
		return nil, errors.New("read the traffic of the ingress: it is not ready")
	}
	a, err := callProcess(ctx, m.cfg.Dir, s.slot, controlRequest{Traffic: true})
	if err != nil {
		return nil, fmt.Errorf("read the traffic of the ingress: %w", err)
	}
	return a.Traffic, nil
}

// AppsWithoutCopy returns the routed apps that have no ready copy on a live host.
func (m *Manager) AppsWithoutCopy() (apps []string) {
	m.mu.Lock()
	table := m.content.table
	m.mu.Unlock()
	if table == nil {
		return nil
	}

	served := map[string]bool{}
	for _, r := range table.Routes {
		served[r.App] = served[r.App] || !r.Down && len(table.Backends[r.Target()]) > 0
	}
	maps.DeleteFunc(served, func(_ string, hasCopy bool) bool { return hasCopy })
	return slices.Collect(maps.Keys(served))
}

// End stops the ingress permanently, and waits until it has stopped. It is for a host that leaves its mesh, where nothing
// would supervise the process.
func (m *Manager) End(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*stopGrace)
	defer cancel()
	m.mu.Lock()
	m.ended = true
	m.mu.Unlock()
	wakeup.Send(m.wake)
	for {
		changed := m.Changed()
		if !m.HasProcessOrFiles() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("end the ingress: %w", ctx.Err())
		}
	}
}
