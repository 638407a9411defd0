// Package ingress runs the ingress of one host. Its Keeper turns the routes, the ready copies and
// the certificates into a table, and keeps a process that serves it. DESIGN.md has the reasons.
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
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload"
)

// Services provides this host's view of the ready copies.
type Services interface {
	// View returns false while the host has no view.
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
	Dir      string   // for the table and the control sockets; it exists only while the ingress does
	Command  []string // command line of the process (Run), without Dir; empty: none can start
	Bind     string   // a loopback address, whose ports the hosts of one machine share; empty: all addresses
	Services Services
	Secrets  Secrets
	// Reported is called after each change of Report or Runs. fault is for the notes of the host.
	Reported func(fault string)
	Rerouted func() // called after each change of the table. Optional.
	Logger   *slog.Logger

	// Driver is nil on a simulated host, which keeps a table, runs no process and counts as ready.
	Driver  workload.Driver
	Files   workload.SecretFiles
	LogFile func(workload.CopyID) string
	// Traffic counts requests on a simulated host. Optional.
	Traffic func(proxy.Table) []proxy.Traffic
}

// Keeper keeps the ingress of this host. Its methods are safe for concurrent use.
type Keeper struct {
	cfg     Config
	program string // identifies the file of this program
	slots   [2]*slot
	wake    chan struct{} // cap 1
	adopted chan []workload.Handle
	stored  tableStore

	mu       sync.Mutex
	assigned topology.HostAssignments
	ended    bool // the host leaves its mesh
	shown    shown
	changed  chan struct{}
	content  content // only Run changes it
}

// shown is the state of the ingress as others see it.
type shown struct {
	wanted, ready, runs bool
	fault               string
	public              netip.Addr
	slot                int // of the process that serves
}

// New returns a Keeper. It asks the processes of an earlier agent, so that Ready stays true over a
// restart of the agent.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, wake: make(chan struct{}, 1), adopted: make(chan []workload.Handle, 1), changed: make(chan struct{})}
	k.stored.dir, k.stored.log = cfg.Dir, cfg.Logger
	_, err := os.Stat(cfg.Dir)
	k.shown.runs = err == nil
	for n := range k.slots {
		k.slots[n] = newSlot(&k.cfg, n, k.wake)
	}
	if cfg.Driver == nil {
		return k
	}
	var file unix.Stat_t
	if unix.Stat("/proc/self/exe", &file) == nil { // two releases can have the same size and time
		k.program = fmt.Sprint(file.Ino, file.Size, file.Mtim)
	}
	if !k.shown.runs {
		return k
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for n, s := range k.slots {
		a, _ := ask(ctx, cfg.Dir, n, request{}) // the slot asks again
		s.used, s.shown = true, status{busy: true, ports: a.Ports}
		if s.shown.serves() {
			k.shown.ready, k.shown.slot = true, n
		}
		if c, err := readCertificates(certificatesPath(cfg.Files, s.id)); err == nil && (k.content.certificates == nil || s.shown.serves()) {
			k.content.certificates = &c
		}
	}
	return k
}

// Set takes the assignments of this host. It never blocks.
func (k *Keeper) Set(a topology.HostAssignments) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.assigned = a
	notify.Send(k.wake)
}

// Adopt takes the processes that the driver has found. None starts before it is called, once.
func (k *Keeper) Adopt(found []workload.Handle) { k.adopted <- found }

// Run keeps the ingress until ctx ends, and leaves its process running.
func (k *Keeper) Run(ctx context.Context) error {
	var parts sync.WaitGroup
	defer parts.Wait()
	if k.cfg.Driver != nil {
		select {
		case found := <-k.adopted:
			k.launch(ctx, &parts, found)
		case <-ctx.Done():
		}
	}
	for ctx.Err() == nil {
		served, fetched := k.cfg.Services.Changed(), k.cfg.Secrets.Changed()
		if !k.step() {
			served, fetched = nil, nil
		}
		select {
		case <-k.wake:
		case <-served:
		case <-fetched:
		case <-ctx.Done():
		}
	}
	return nil
}

// launch starts the goroutines of the slots, and kills duplicates.
func (k *Keeper) launch(ctx context.Context, parts *sync.WaitGroup, found []workload.Handle) {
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
			s.shown.busy, s.shown.unasked, s.shown.version = true, true, kept[n].Instance().Spec.Version
		} else {
			s.shown.ports = ports{}
		}
		parts.Go(func() { s.run(ctx, kept[n]) })
	}
}

// step brings the table and the processes up to date. It reports whether this host has an ingress.
func (k *Keeper) step() bool {
	k.mu.Lock()
	a, ended := k.assigned, k.ended
	k.mu.Unlock()
	order := a.Ingress
	switch {
	case a.MeshID == "" && !ended: // the assignments are lost, and the process may be right
		return false
	case order == nil || ended || a.Removing || a.Gone != nil:
		k.remove()
		return false
	}
	view, known := k.cfg.Services.View()
	if known { // else a running process knows more
		k.provide(order, view)
	}
	if k.cfg.Driver == nil {
		k.show(shown{wanted: true, ready: true})
		return true
	}
	now := shown{wanted: true, runs: true}
	if k.cfg.Bind == "" {
		now.public = k.state().nextPublic(order.Routes, publicAddr)
	}
	if known {
		now.fault = k.keep(order, appOnPorts(portsOf(order), a.Assignments, view))
	}
	for n, s := range k.slots {
		if s.status().ports == portsOf(order) {
			now.ready, now.slot = true, n
		}
	}
	k.show(now)
	return true
}

// provide gives the table and the certificates to the processes, and then to the disk.
func (k *Keeper) provide(order *topology.IngressOrder, view names.View) {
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
	k.stored.store(c.table)
}

func (k *Keeper) setContent(c content) {
	k.mu.Lock()
	k.content = c
	k.mu.Unlock()
	for _, s := range k.slots {
		s.setContent(c)
	}
}

// keep starts the wanted process, and ends its predecessor once it serves. It returns the fault.
func (k *Keeper) keep(order *topology.IngressOrder, conflict string) string {
	if len(k.cfg.Command) == 0 {
		return "the ingress does not start: " + workload.ErrNoHelpers.Error()
	}
	spec, slots := k.spec(portsOf(order)), [2]status{k.slots[0].status(), k.slots[1].status()}
	if slots[0].unasked || slots[1].unasked {
		return ""
	}
	n := choose(spec.Version, slots)
	serves := slots[n].version == spec.Version && slots[n].serves()
	if serves || !slots[1-n].serves() {
		k.slots[1-n].want(nil)
	}
	if conflict != "" && !serves && slots[1-n].ports != portsOf(order) {
		k.slots[n].want(nil)
		return conflict
	}
	spec.Env[envCertificates] = certificatesPath(k.cfg.Files, k.slots[n].id)
	k.slots[n].want(&spec)
	return k.slots[n].status().fault
}

// spec describes the process. Its version changes with the program and the ports.
func (k *Keeper) spec(at ports) workload.Spec {
	spec := workload.Spec{
		Command: append(slices.Clone(k.cfg.Command), k.cfg.Dir), Generation: 1, SelfHeal: true,
		Env: map[string]string{envHTTP: strconv.Itoa(at[0]), envHTTPS: strconv.Itoa(at[1]), envBind: k.cfg.Bind},
	}
	if os.Geteuid() == 0 {
		spec.User = "root" // until it has its ports
	}
	sum := sha256.Sum256(fmt.Append(nil, k.program, spec.Command, spec.Env))
	spec.Version = fmt.Sprintf("%x", sum[:4])
	return spec
}

// remove ends the processes, and then removes the files.
func (k *Keeper) remove() {
	runs := false
	for _, s := range k.slots {
		s.want(nil)
		runs = runs || s.status().busy
	}
	if !runs && (k.Runs() || k.content != content{}) {
		k.setContent(content{})
		k.stored.writer.Wait()
		if err := os.RemoveAll(k.cfg.Dir); err != nil {
			k.cfg.Logger.Warn("remove the table of the ingress", "error", err)
		}
	}
	k.show(shown{runs: runs})
}

func (k *Keeper) show(now shown) {
	k.mu.Lock()
	same := now == k.shown
	if !same {
		close(k.changed)
		k.shown, k.changed = now, make(chan struct{})
	}
	k.mu.Unlock()
	if !same {
		k.cfg.Reported(now.fault)
	}
}

func (k *Keeper) state() shown {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.shown
}

// Ready reports whether the ingress of this host accepts connections at its ports.
func (k *Keeper) Ready() bool { return k.state().ready }

// Runs reports whether this host may have an ingress process, or files of one.
func (k *Keeper) Runs() bool { return k.state().runs }

// Changed returns a channel that is closed when Ready, Runs or Report may answer differently.
func (k *Keeper) Changed() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.changed
}

// Report returns this host's part of its report; nil if it is no ingress host.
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
	s, table := k.shown, k.content.table
	k.mu.Unlock()
	switch {
	case k.cfg.Driver == nil && k.cfg.Traffic != nil && table != nil:
		return k.cfg.Traffic(*table), nil
	case k.cfg.Driver == nil || !s.wanted && !s.ready:
		return nil, nil
	case !s.ready:
		return nil, errors.New("read the traffic of the ingress: it is not ready")
	}
	a, err := ask(ctx, k.cfg.Dir, s.slot, request{Traffic: true})
	if err != nil {
		return nil, fmt.Errorf("read the traffic of the ingress: %w", err)
	}
	return a.Traffic, nil
}

// End ends the ingress for good, and waits for that. An agent without a mesh would not supervise it.
func (k *Keeper) End(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*stopGrace)
	defer cancel()
	k.mu.Lock()
	k.ended = true
	k.mu.Unlock()
	notify.Send(k.wake)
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
