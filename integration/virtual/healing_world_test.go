package virtual

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	worldTick   = 250 * time.Millisecond
	apiWorkTime = 200 * time.Millisecond // three copies serve 15 requests a second
	apiBacklog  = 5 * time.Second        // a copy with more work than this takes no request
	spoolFills  = 10 * time.Second       // how long the spooling app needs to fill a disk
	anyHost     = ""
)

// world simulates the programs in the copies of a mesh, and the network between them and their clients. The agents and the
// ingress are real. It is safe for concurrent use; only the test's goroutine calls step.
type world struct {
	healingHistory
	mesh      *Mesh
	hosts     []string // in the order of fault.host
	ingresses map[string]*proxy.Server
	running   sync.WaitGroup

	mu        sync.Mutex
	begun     time.Time // zero before the history
	tables    map[string]proxy.Table
	processes []*process // in the order of their starts, with those that have ended
	spooled   map[string]bool
	lost      losses
}

// process is one run of a copy.
type process struct {
	id         workload.CopyID
	host       string
	addr       netip.AddrPort
	startedAs  string // tells it from the other runs of its copy
	born, died time.Time
	ended      chan struct{}

	busyUntil time.Time // when its worker has done all requests that it has accepted
}

func newWorld(h healingHistory) *world {
	return &world{healingHistory: h, tables: map[string]proxy.Table{}, ingresses: map[string]*proxy.Server{}, spooled: map[string]bool{}}
}

// startIngresses belongs in the bubble of the mesh, before its agents start.
func (w *world) startIngresses() {
	for _, h := range w.mesh.Hosts {
		s := proxy.New(slog.New(slog.DiscardHandler))
		s.SetDialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
			return w.dialHTTP(ctx, h.Name, netip.MustParseAddrPort(addr))
		})
		w.ingresses[h.Name] = s
	}
}

func (w *world) config(seed uint64) Config {
	return Config{
		Hosts: 3, Seed: seed, WatchDisk: true, Surge: 1,
		Traffic: func(host string, _ proxy.Table) []proxy.Traffic { return w.ingresses[host].Traffic() },
		Routes: func(host string, table proxy.Table) {
			w.ingresses[host].SetTable(table)
			w.mu.Lock()
			defer w.mu.Unlock()
			w.tables[host] = table
		},
		DialCopy: func(ctx context.Context, host, port string) (net.Conn, error) {
			return w.dialHTTP(ctx, host, netip.MustParseAddrPort(net.JoinHostPort(w.mesh.Host(host).Addr, port)))
		},
	}
}

// faultsAt returns the faults of some kinds that a host has now, or had within a span of time. The caller holds mu.
func (w *world) faultsAt(host string, within time.Duration, kinds ...faultKind) (list []fault) {
	if w.begun.IsZero() {
		return nil
	}
	now := time.Since(w.begun)
	for _, f := range w.faults {
		if f.from <= now && now < f.to+within && slices.Contains(kinds, f.kind) && (host == anyHost || w.hosts[f.host] == host) {
			list = append(list, f)
		}
	}
	return list
}

func (w *world) has(host string, kinds ...faultKind) bool {
	return len(w.faultsAt(host, 0, kinds...)) > 0
}

// isCut reports whether no packet gets from one host to another, or none did at some time within a span.
func (w *world) isCut(a, b string, within time.Duration) bool {
	cutFrom := func(a, b string) bool {
		return len(w.faultsAt(a, within, powerLost)) > 0 ||
			slices.ContainsFunc(w.faultsAt(a, within, linkIsCut), func(f fault) bool { return w.hosts[(f.host+1)%3] == b })
	}
	return a != b && (cutFrom(a, b) || cutFrom(b, a))
}

// dropsSYN is like isCut, for a new connection.
func (w *world) dropsSYN(from, to string, within time.Duration) bool {
	return w.isCut(from, to, within) || from != to && len(w.faultsAt(to, within, inboundClosed)) > 0
}

// suffers reports whether a fault of copies has met the process. A restart ends such a fault.
func (w *world) suffers(p *process, within time.Duration, kinds ...faultKind) bool {
	return (p.id.App == "api" || p.id.App == "shop") &&
		slices.ContainsFunc(w.faultsAt(p.host, within, kinds...), func(f fault) bool { return p.born.Before(w.begun.Add(f.from)) })
}

func (w *world) diskFails(host string) bool { return w.has(host, diskFaults...) || w.spooled[host] }

// holds evaluates a condition under the lock.
func (w *world) holds(condition func() bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return condition()
}

// waitWhile waits for the end of a condition, and reports whether ctx is still alive then.
func (w *world) waitWhile(ctx context.Context, condition func() bool) bool {
	for ctx.Err() == nil && w.holds(condition) {
		pause(ctx, worldTick)
	}
	return ctx.Err() == nil
}

func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// connect sends one SYN. It returns neither a process nor an error if no answer comes.
func (w *world) connect(from string, addr netip.AddrPort) (*process, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.dropsSYN(from, hostOf(addr.Addr().String()), 0) {
		return nil, nil
	}
	i := slices.IndexFunc(w.processes, func(p *process) bool { return p.addr == addr && p.died.IsZero() })
	if i < 0 {
		return nil, syscall.ECONNREFUSED
	}
	return w.processes[i], nil
}

// dial repeats its SYN each second.
func (w *world) dial(ctx context.Context, from string, addr netip.AddrPort) (*process, error) {
	for {
		if p, err := w.connect(from, addr); p != nil || err != nil {
			return p, err
		}
		if !pause(ctx, time.Second) {
			return nil, os.ErrDeadlineExceeded
		}
	}
}

// dialHTTP returns a connection on which the process answers one request. The header Served-By numbers the process.
func (w *world) dialHTTP(ctx context.Context, from string, addr netip.AddrPort) (net.Conn, error) {
	p, err := w.dial(ctx, from, addr)
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		ctx, leave := context.WithCancel(context.Background())
		defer leave()
		reader := bufio.NewReaderSize(far, 512)
		r, err := http.ReadRequest(reader)
		if err != nil {
			return
		}
		go func() { reader.ReadByte(); leave() }()

		if code := w.serve(ctx, from, p, r.URL.Path); code != 0 {
			var number int
			w.holds(func() bool { number = slices.Index(w.processes, p); return true })
			fmt.Fprintf(far, "HTTP/1.1 %d X\r\nServed-By: %d\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", code, number)
		}
	}()
	return near, nil
}

// serve returns the status with which a process answers a client on a host, or 0 if no answer arrives.
func (w *world) serve(ctx context.Context, from string, p *process, path string) (code int) {
	if !w.waitWhile(ctx, func() bool { return p.died.IsZero() && w.suffers(p, 0, copiesHang) }) {
		return 0
	}

	code, wait := w.accept(p, path)
	if wait > 0 {
		select {
		case <-time.After(wait):
		case <-p.ended:
		case <-ctx.Done():
		}
	}

	arrives := w.waitWhile(ctx, func() bool {
		tooLarge := path == "/large" && from != p.host && (w.has(from, largeLost) || w.has(p.host, largeLost))
		return tooLarge || w.isCut(from, p.host, 0)
	})
	if !arrives || w.holds(func() bool { return !p.died.IsZero() }) {
		return 0
	}
	return code
}

// accept returns the status of a request, and the time until its answer. A copy of api has one worker, which also does the
// requests whose clients have left. A check waits for that worker too.
func (w *world) accept(p *process, path string) (code int, wait time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	queue := max(time.Until(p.busyUntil), 0)
	switch {
	case path == "/form", w.suffers(p, 0, copiesFail), p.id.App == "api" && w.usesDisk && path != "/health" && w.diskFails(p.host):
		return http.StatusInternalServerError, 0
	case path == "/poll":
		return http.StatusOK, 40 * time.Second
	case p.id.App != "api", path == "/health":
		return http.StatusOK, queue
	case queue > apiBacklog:
		return 0, time.Hour
	}
	p.busyUntil = time.Now().Add(queue + apiWorkTime)
	return http.StatusOK, queue + apiWorkTime
}

// hostState is what the faults of a moment do to a host of the mesh.
type hostState struct {
	off, closed, smallMTU, cut, restarts bool
	disk                                 faultKind
}

func (w *world) stateOf(host string) (s hostState) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s = hostState{
		off: w.has(host, powerLost), closed: w.has(host, inboundClosed), smallMTU: w.has(host, largeLost), cut: w.has(host, linkIsCut),
		restarts: w.has(host, agentRestarts),
	}
	if faults := w.faultsAt(host, 0, diskFaults...); len(faults) > 0 {
		s.disk = faults[0].kind
	} else if w.spooled[host] {
		s.disk = diskIsFull
	}
	return s
}

// step makes the mesh follow the faults, and the world follow the mesh's processes. It updates states.
func (w *world) step(states map[string]hostState) {
	for _, h := range w.mesh.Hosts {
		next := w.stateOf(h.Name)
		w.changeHost(h, states[h.Name], next)
		states[h.Name] = next
		w.followProcesses(h)
	}
	w.spool()
}

func (w *world) changeHost(h *Host, before, next hostState) {
	if next != before {
		w.mesh.Note(fmt.Sprintf("%s: %+v", h.Name, next))
	}
	if next.closed != before.closed {
		h.SetInbound(!next.closed)
	}
	if next.smallMTU != before.smallMTU {
		h.SetSmallMTU(next.smallMTU)
	}
	if next.cut != before.cut {
		pair := []string{h.Name, w.hosts[(slices.Index(w.hosts, h.Name)+1)%3]}
		w.mesh.CutLinks(func(from, to string) bool {
			return next.cut && slices.Contains(pair, from) && slices.Contains(pair, to)
		})
	}

	if next.disk != before.disk {
		switch h.RepairDisk(); next.disk {
		case diskIsFull:
			h.FailDisk(syscall.ENOSPC)
		case diskReadOnly:
			h.FailDisk(syscall.EROFS)
		case diskHangs:
			h.HangDisk()
		}
	}

	switch {
	case next.off:
		h.Crash()
	case before.off:
		h.Start()
	case next.restarts && !before.restarts:
		h.Kill()
		h.Start()
	}
}

func (w *world) followProcesses(h *Host) {
	running := map[string]workload.Instance{}
	if h.On() {
		for _, inst := range h.Kernel().Running() {
			running[fmt.Sprint(inst.Spec.ID, inst.Pid, inst.Since)] = inst
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.processes {
		if p.host != h.Name || !p.died.IsZero() {
			continue
		}
		if _, runs := running[p.startedAs]; !runs {
			p.died = time.Now()
			close(p.ended)
			if p.id.App == "cache" && !w.mayEnd(p) && !w.replacesOneThatMayEnd(p) {
				w.lost.Keys += int(p.died.Sub(p.born).Seconds()) // it gets a key each second
			}
		}
		delete(running, p.startedAs)
	}
	for name, inst := range running {
		w.mesh.must("make the directory of a copy", os.MkdirAll(h.CopyDir(inst.Spec.ID.String()), 0o755)) // as real drivers do
		port, _ := strconv.Atoi(inst.Spec.Env["PORT_HTTP"])
		addr := netip.AddrPortFrom(netip.MustParseAddr(h.Addr), uint16(port))
		w.processes = append(w.processes, &process{id: inst.Spec.ID, host: h.Name, addr: addr, startedAs: name, born: time.Now(), ended: make(chan struct{})})
	}
}

// mayEnd reports whether the manual lets the mesh give up a process, with all that it holds in memory. Its host has lost
// its power, or nobody has reached it for longer than the grace, or its disk has been broken for five minutes.
func (w *world) mayEnd(p *process) bool {
	const recently = time.Minute
	lasts := func(least time.Duration, kinds ...faultKind) bool {
		return slices.ContainsFunc(w.faultsAt(p.host, recently, kinds...), func(f fault) bool { return f.to-f.from > least })
	}
	return lasts(0, powerLost) || lasts(10*time.Second, inboundClosed) || lasts(5*time.Minute, diskReadOnly, diskHangs)
}

// replacesOneThatMayEnd reports whether a process has stood in for an older one that has survived. One of the two must end.
func (w *world) replacesOneThatMayEnd(p *process) bool {
	return slices.ContainsFunc(w.processes, func(o *process) bool {
		return o.id.App == p.id.App && o.born.Before(p.born) && o.died.IsZero() && w.mayEnd(o)
	})
}

// spool lets each copy of the app spool fill the disk of its host, for as long as that fault lasts.
func (w *world) spool() {
	w.mu.Lock()
	defer w.mu.Unlock()
	faults := w.faultsAt(anyHost, 0, appSpools)
	if len(faults) == 0 {
		clear(w.spooled)
		return
	}

	for _, p := range w.processes {
		writesFor := min(time.Since(p.born), time.Since(w.begun)-faults[0].from)
		if p.id.App != "spool" || !p.died.IsZero() || writesFor < spoolFills || w.spooled[p.host] {
			continue
		}
		w.spooled[p.host] = true
		w.mesh.must("spool", os.WriteFile(filepath.Join(w.mesh.Host(p.host).CopyDir(p.id.String()), "spool"), make([]byte, state.MuchData), 0o600))
	}
}
