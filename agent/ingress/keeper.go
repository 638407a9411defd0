// Package ingress runs the ingress of one host. Its Keeper builds a routing table from the routes and the ready copies, and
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
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload"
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

// Config configures a Keeper.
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
}

// Keeper runs and updates the ingress process of this host. Its methods are safe for concurrent use.
type Keeper struct {
	cfg        Config
	program    string // identifies the agent's executable file, to detect an upgrade
	slots      [2]*slot
	wake       chan struct{} // wakes Run; capacity 1
	adopted    chan []workload.Handle
	tableStore tableStore

	mu       sync.Mutex
	assigned topology.HostAssignments
	ended    bool // End was called: the host is leaving its mesh
	current  reportedIngressState
	changed  chan struct{}
	content  servedContent // current routing table and certificates; only Run changes them
}

// reportedIngressState is the state of the ingress that the Keeper's exported methods report.
type reportedIngressState struct {
	wanted, ready, runs bool
	fault               string
	public              netip.Addr
	slot                int // which of the two ingress processes, 0 or 1, is accepting connections
}

// New returns a Keeper. It queries the ingress processes that an earlier agent has left running, so that Ready stays true
// across a restart of the agent.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, wake: make(chan struct{}, 1), adopted: make(chan []workload.Handle, 1), changed: make(chan struct{})}
	k.tableStore.dir, k.tableStore.log = cfg.Dir, cfg.Logger
	_, err := os.Stat(cfg.Dir)
	k.current.runs = err == nil
	for n := range k.slots {
		k.slots[n] = newSlot(&k.cfg, n, k.wake)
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
		s.used, s.published = true, slotStatus{busy: true, ports: a.Ports}
		if s.published.serves() {
			k.current.ready, k.current.slot = true, n
		}
		if c, err := readCertificates(certificatesPath(cfg.Files, s.id)); err == nil && (k.content.certificates == nil || s.published.serves()) {
			k.content.certificates = &c
		}
	}
	return k
}

// Set passes the host's current assignments to the Keeper. It never blocks.
func (k *Keeper) Set(a topology.HostAssignments) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.assigned = a
	wakeup.Send(k.wake)
}

// Adopt hands over the running ingress processes that the driver has found. It must be called once; no process starts before
// that.
func (k *Keeper) Adopt(found []workload.Handle) { k.adopted <- found }

// Run maintains the ingress until ctx ends, and leaves its process running.
func (k *Keeper) Run(ctx context.Context) error {
	var parts sync.WaitGroup
	defer parts.Wait()
	if k.cfg.Driver != nil {
		select {
		case found := <-k.adopted:
			k.startSlots(ctx, &parts, found)
		case <-ctx.Done():
		}
	}

	for ctx.Err() == nil {
		viewChanged, secretsChanged := k.cfg.Services.Changed(), k.cfg.Secrets.Changed()
		if !k.step() {
			viewChanged, secretsChanged = nil, nil
		}
		select {
		case <-k.wake:
		case <-viewChanged:
		case <-secretsChanged:
		case <-ctx.Done():
		}
	}
	return nil
}

// startSlots starts the two supervisors of ingress processes. Two are needed so that an old and a new process can overlap.
// Each takes over the process that an earlier agent left running for it, and any duplicates are killed.
func (k *Keeper) startSlots(ctx context.Context, parts *sync.WaitGroup, found []workload.Handle) {
	var kept [len(k.slots)]workload.Handle
	for _, h := range found {
		if n := h.Instance().Spec.ID.N; n < len(kept) && kept[n] == nil {
			kept[n] = h
		} else if err := h.Stop(ctx, 0, 0); err != nil {
			k.cfg.Logger.Warn("end a duplicate of the ingress", "error", err)
		}
	}
	for n, s := range k.slots {
		if kept[n] != nil {
			s.published.busy, s.published.unasked, s.published.version = true, true, kept[n].Instance().Spec.Version
		} else {
			s.published.ports = ports{}
		}
		parts.Go(func() { s.run(ctx, kept[n]) })
	}
}

// step updates the routing table and starts or stops proxy processes to match the assignments. It reports whether this host
// is meant to run an ingress.
func (k *Keeper) step() bool {
	k.mu.Lock()
	a, ended := k.assigned, k.ended
	k.mu.Unlock()
	order := a.Ingress
	switch {
	case a.MeshID == "" && !ended: // the agent has lost its assignments, so leave a running process alone
		return false
	case order == nil || ended || a.Removing || a.Gone != nil:
		k.remove()
		return false
	}

	view, known := k.cfg.Services.View()
	if known { // while the ready copies are unknown, a running process keeps its current table
		k.updateTableAndCertificates(order, view)
	}

	if k.cfg.Driver == nil {
		k.publishState(reportedIngressState{wanted: true, ready: true})
		return true
	}

	now := reportedIngressState{wanted: true, runs: true}
	if k.cfg.Bind == "" {
		now.public = k.state().publicAddrToReport(order.Routes, publicAddr)
	}
	if known {
		now.fault = k.reconcileSlots(order, portConflict(portsOf(order), a.Assignments, view))
	}
	for n, s := range k.slots {
		if s.status().ports == portsOf(order) {
			now.ready, now.slot = true, n
		}
	}
	k.publishState(now)
	return true
}

// updateTableAndCertificates rebuilds the routing table and the certificates. It hands changes to the processes first, and then stores
// the table on disk.
func (k *Keeper) updateTableAndCertificates(order *topology.IngressOrder, view names.View) {
	was, earlier := k.content, certificates(nil)
	if was.certificates != nil {
		earlier = *was.certificates
	}

	c := was
	if t := buildTable(order, view); c.table == nil || !reflect.DeepEqual(t, *c.table) {
		c.table = &t
	}
	if certs := pickCertificates(order, earlier, k.cfg.Secrets.Get); earlier == nil || !maps.EqualFunc(certs, earlier, bytes.Equal) {
		c.certificates = &certs
	}
	if c == was {
		return
	}

	if k.setContent(c); c.table != was.table && k.cfg.Rerouted != nil {
		k.cfg.Rerouted()
	}
	if k.cfg.Driver == nil || c.table == was.table {
		return
	}
	k.tableStore.store(c.table)
}

func (k *Keeper) setContent(c servedContent) {
	k.mu.Lock()
	k.content = c
	k.mu.Unlock()
	for _, s := range k.slots {
		s.setContent(c)
	}
}

// reconcileSlots starts the desired proxy process, and stops the old one once the new one accepts connections.
// portConflictReason is non-empty if an app occupies an ingress port. It returns the current problem as a message for users,
// or "".
func (k *Keeper) reconcileSlots(order *topology.IngressOrder, conflict string) string {
	if len(k.cfg.Command) == 0 {
		return "the ingress does not start: " + workload.ErrNoHelpers.Error()
	}
	spec, slots := k.processSpec(portsOf(order)), [2]slotStatus{k.slots[0].status(), k.slots[1].status()}
	if slots[0].unasked || slots[1].unasked {
		return ""
	}

	n := chooseSlot(spec.Version, slots)
	serves := slots[n].version == spec.Version && slots[n].serves()
	if serves || !slots[1-n].serves() {
		k.slots[1-n].setWanted(nil)
	}

	if conflict != "" && !serves && slots[1-n].ports != portsOf(order) {
		k.slots[n].setWanted(nil)
		return conflict
	}
	spec.Env[envCertificates] = certificatesPath(k.cfg.Files, k.slots[n].id)
	k.slots[n].setWanted(&spec)
	return k.slots[n].status().fault
}

// processSpec returns the workload spec of the ingress process. Its version changes with the executable and the ports.
func (k *Keeper) processSpec(at ports) workload.Spec {
	spec := workload.Spec{
		Command: append(slices.Clone(k.cfg.Command), k.cfg.Dir), Generation: 1, SelfHeal: true,
		Env: map[string]string{envHTTP: strconv.Itoa(at[0]), envHTTPS: strconv.Itoa(at[1]), envBind: k.cfg.Bind},
	}
	if os.Geteuid() == 0 {
		spec.User = "root" // the process drops root once it has opened its ports
	}
	sum := sha256.Sum256(fmt.Append(nil, k.program, spec.Command, spec.Env))
	spec.Version = fmt.Sprintf("%x", sum[:4])
	return spec
}

// remove ends the processes, and then removes the files.
func (k *Keeper) remove() {
	runs := false
	for _, s := range k.slots {
		s.setWanted(nil)
		runs = runs || s.status().busy
	}
	if !runs && (k.Runs() || k.content != servedContent{}) {
		k.setContent(servedContent{})
		k.tableStore.writer.Wait()
		if err := os.RemoveAll(k.cfg.Dir); err != nil {
			k.cfg.Logger.Warn("remove the table of the ingress", "error", err)
		}
	}
	k.publishState(reportedIngressState{runs: runs})
}

func (k *Keeper) publishState(now reportedIngressState) {
	k.mu.Lock()
	same := now == k.current
	if !same {
		close(k.changed)
		k.current, k.changed = now, make(chan struct{})
	}
	k.mu.Unlock()
	if !same {
		k.cfg.Reported(now.fault)
	}
}

func (k *Keeper) state() reportedIngressState {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.current
}

// Ready reports whether the ingress of this host accepts connections at its ports.
func (k *Keeper) Ready() bool { return k.state().ready }

// Runs reports whether anything of the ingress may be left on this host. It is false only once the proxy processes have
// stopped and their files are removed.
func (k *Keeper) Runs() bool { return k.state().runs }

// Changed returns a channel that is closed at the next change of the ingress's status.
func (k *Keeper) Changed() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.changed
}

// Report returns the ingress section of this host's report to the leader; nil if the host runs no ingress.
func (k *Keeper) Report() *api.IngressReport {
	switch s := k.state(); {
	case s.ready:
		return &api.IngressReport{Ready: true, Why: s.fault, Public: s.public}
	case s.wanted:
		return &api.IngressReport{Why: cmp.Or(s.fault, api.IngressStarts), Public: s.public}
	}
	return nil
}

// Traffic returns the requests that the process has counted. A new process counts from zero. A
// host without an ingress has none.
func (k *Keeper) Traffic(ctx context.Context) ([]proxy.Traffic, error) {
	k.mu.Lock()
	s, table := k.current, k.content.table
	k.mu.Unlock()
	switch {
	case k.cfg.Driver == nil && k.cfg.Traffic != nil && table != nil:
		return k.cfg.Traffic(*table), nil
	case k.cfg.Driver == nil || !s.wanted && !s.ready:
		return nil, nil
	case !s.ready:
		return nil, errors.New("read the traffic of the ingress: it is not ready")
	}
	a, err := callProcess(ctx, k.cfg.Dir, s.slot, controlRequest{Traffic: true})
	if err != nil {
		return nil, fmt.Errorf("read the traffic of the ingress: %w", err)
	}
	return a.Traffic, nil
}

// End stops the ingress permanently, and waits until it has stopped. It is for a host that leaves its mesh, where nothing
// would supervise the process.
func (k *Keeper) End(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*stopGrace)
	defer cancel()
	k.mu.Lock()
	k.ended = true
	k.mu.Unlock()
	wakeup.Send(k.wake)
	for {
		changed := k.Changed()
		if !k.Runs() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("end the ingress: %w", ctx.Err())
		}
	}
}
