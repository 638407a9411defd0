package ingress

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Command is the first argument of the ingress process. The second is Config.Dir.
const Command = "ingress"

// The environment variables of the ingress process. The workload driver sets envSlot.
const (
	envSlot         = "GANGLION_COPY"
	envHTTP         = "PORT_HTTP"
	envHTTPS        = "PORT_HTTPS"
	envBind         = "BIND"
	envCertificates = "CERTIFICATES"
)

// When the ingress drops root privileges, it runs as ingressUID. That id lies just above the range reserved for apps. In a
// container whose user namespace does not map it, nobodyUID is used instead.
const (
	ingressUID = 2_100_065_536
	nobodyUID  = 65534
)

// listenRetry is the pause after a port could not be opened.
const listenRetry = time.Second

// process is the state of the ingress process.
type process struct {
	server *proxy.Server
	log    *slog.Logger

	loaded   chan struct{} // closed when the server has a table and certificates
	setReady func()

	mu    sync.Mutex
	state controlAnswer
}

// Run is the main function of the ingress process for the directory dir. It serves until SIGTERM, and then shuts down
// gracefully.
func Run(dir string) error {
	slot, err1 := strconv.Atoi(os.Getenv(envSlot))
	plain, err2 := strconv.Atoi(os.Getenv(envHTTP))
	secure, err3 := strconv.Atoi(os.Getenv(envHTTPS))
	if errors.Join(err1, err2, err3) != nil {
		return errors.New("run the ingress: only an agent starts it; give an app a route")
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	_ = unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{Cur: workload.NoCoreLimit, Max: workload.NoCoreLimit}) // fails harmlessly if the hard limit is already 0

	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	p := &process{server: proxy.New(log), log: log, loaded: make(chan struct{})}
	p.setReady = sync.OnceFunc(func() { close(p.loaded) })
	p.loadFiles(dir)

	control, err := listenControl(dir, slot)
	if err != nil {
		return err
	}
	var controlLoop sync.WaitGroup
	defer controlLoop.Wait()
	defer control.Close()
	controlLoop.Go(func() { p.serveControl(control) })
	return p.serve(ctx, &portOpener{dir: dir, otherProcess: 1 - slot, bind: os.Getenv(envBind), ports: ports{plain, secure}})
}

// loadFiles loads the stored table and certificates, so that the process can serve while no agent runs.
func (p *process) loadFiles(dir string) {
	table, err1 := readTable(dir)
	certs, err2 := readCertificates(os.Getenv(envCertificates))
	if err := errors.Join(err1, err2); err != nil {
		p.log.Warn("the ingress waits for its agent", "error", err)
		return
	}
	p.handle(controlRequest{Table: &table, Certificates: certs})
}

func (p *process) serve(ctx context.Context, o *portOpener) error {
	select {
	case <-p.loaded: // wait for a table, or this process would take over connections that it cannot route
	case <-ctx.Done():
		return nil
	}

	sockets, err := o.open(ctx)
	for ; err != nil; sockets, err = o.open(ctx) {
		if p.swapState(controlAnswer{Why: err.Error()}).Why != err.Error() {
			p.log.Error(err.Error())
		}
		if !sleep.For(ctx, listenRetry) {
			return nil
		}
	}

	if err := dropPrivileges(); err != nil {
		return fmt.Errorf("give up the privileges of root: %w", err)
	}
	p.swapState(controlAnswer{Ports: o.ports, sockets: sockets})
	defer context.AfterFunc(ctx, func() { p.swapState(controlAnswer{}) })()
	p.log.Info("the ingress listens", "http", sockets[0].Addr(), "https", sockets[1].Addr())

	ctx, stop := context.WithCancel(ctx)
	var releasing sync.WaitGroup
	defer releasing.Wait()
	defer stop()
	releasing.Go(func() { proxy.ReleaseMemory(ctx) })
	return p.server.Serve(ctx, sockets[0], sockets[1])
}

func (p *process) swapState(state controlAnswer) (before controlAnswer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before, p.state = p.state, state
	return before
}

// serveControl answers requests on the control socket, one at a time, until control is closed.
func (p *process) serveControl(control *net.UnixListener) {
	for {
		conn, err := control.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example, no descriptor is free
			sleep.For(context.Background(), firstRetry)
		} else if err := answerRequest(conn, p.handle); err != nil {
			p.log.Warn("answer the agent", "error", err)
		}
	}
}

func (p *process) handle(r controlRequest) controlAnswer {
	if r.Certificates != nil {
		if err := p.server.SetCertificates(r.Certificates); err != nil {
			p.log.Error("load certificates", "error", err)
		}
	}
	if r.Table != nil {
		p.server.SetTable(*r.Table)
		p.setReady()
	}

	p.mu.Lock()
	a := p.state
	p.mu.Unlock()
	if r.Traffic {
		a.Traffic = p.server.Traffic()
	}
	if r.RequestsOf != "" {
		a.Requests = p.server.Requests(r.RequestsOf)
	}
	if !r.Sockets {
		a.sockets = nil
	}
	return a
}

// dropPrivileges switches all threads to an unprivileged user if the process runs as root. Other processes of that user
// cannot trace this one.
func dropPrivileges() error {
	_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0) // fails in a program with cgo
	if os.Geteuid() != 0 {
		return nil
	}
	id := ingressUID
	if errors.Is(syscall.Setgid(id), syscall.EINVAL) {
		id = nobodyUID
	}
	return errors.Join(syscall.Setgroups(nil), syscall.Setgid(id), syscall.Setuid(id))
}
