//go:build linux

package install

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// memberWriter writes numbers to a cluster, and remembers those that it has acknowledged.
type memberWriter struct {
	r    *replicas
	app  string
	read func() ([]string, error)
	stop func()

	mu    sync.Mutex
	acked []order
}

func (r *replicas) startWriter(app string, write func(ctx context.Context, item string) error, read func() ([]string, error)) *memberWriter {
	ctx, cancel := context.WithCancel(r.Context())
	var running sync.WaitGroup
	w := &memberWriter{r: r, app: app, read: read, stop: func() { cancel(); running.Wait() }}
	r.Cleanup(w.stop)
	running.Go(func() {
		for n := 0; sleep.For(ctx, 300*time.Millisecond); n++ {
			try, end := context.WithTimeout(ctx, 2*time.Second)
			if item := strconv.Itoa(n); write(try, item) == nil {
				w.mu.Lock()
				w.acked = append(w.acked, order{item: item, at: time.Now()})
				w.mu.Unlock()
			}
			end()
		}
	})
	w.await()
	return w
}

// await waits for five more writes.
func (w *memberWriter) await() {
	since := time.Now()
	w.r.admin.await(func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if n := len(w.acked); n < 5 || w.acked[n-5].at.Before(since) {
			return errors.New(w.app + " takes no writes")
		}
		return nil
	})
}

// finish ends the writes, and looks for each acknowledged one. It returns the longest pause since a time.
func (w *memberWriter) finish(since time.Time) (gap time.Duration) {
	w.await()
	w.stop()
	var stored []string
	w.r.admin.await(func() (err error) {
		stored, err = w.read()
		return err
	})
	for _, o := range w.acked {
		if !slices.Contains(stored, o.item) {
			w.r.Errorf("%s has lost the write %s", w.app, o.item)
		}
		if o.at.After(since) {
			gap, since = max(gap, o.at.Sub(since)), o.at
		}
	}
	return gap
}

func (r *replicas) writeToEtcd(h *host) *memberWriter {
	port := strings.TrimSpace(r.ganglion("exec", "db-etcd/"+r.copyOn("db-etcd", h), "--", "printenv", "PORT_CLIENT"))
	etcdctl := func(args ...string) []string {
		return append([]string{
			"etcdctl", "--insecure-skip-tls-verify", "--cert=/run/db-etcd/cert",
			"--key=/run/db-etcd/key", "--command-timeout=1s", "--endpoints=https://127.0.0.1:" + port,
		}, args...)
	}
	write := func(ctx context.Context, item string) error {
		_, err := h.Run(ctx, etcdctl("put", "test/"+item, item)...)
		return err
	}
	return r.startWriter("db-etcd", write, func() ([]string, error) {
		if members, err := h.try(etcdctl("member", "list")...); strings.Count(members, ", started,") != 3 {
			return nil, errors.Join(err, errors.New("the members are:\n"+members))
		}
		out, err := h.try(etcdctl("get", "--prefix", "--print-value-only", "test/")...)
		return strings.Fields(out), err
	})
}

const busToken = "a-token-of-the-test"

// buildNATS returns a directory with nats-server, in the version that go.mod names. The cookbook says why Debian's does not serve.
func buildNATS(t *testing.T) string {
	dir := t.TempDir()
	if err := tiertest.Run(repo, "go", "build", "-o", dir+"/nats-server", "github.com/nats-io/nats-server/v2"); err != nil {
		t.Fatal(err)
	}
	return dir
}

// declareBus adds the cookbook's NATS to the files of the shop.
func (r *replicas) declareBus() {
	page, err := os.ReadFile(repo + "/docs/cookbook.md")
	if err != nil {
		r.Fatal(err)
	}
	_, text, _ := strings.Cut(string(page), "\n## NATS with JetStream\n")
	_, text, _ = strings.Cut(text, "```hcl\n")
	text, _, _ = strings.Cut(text, "```")
	r.admin.write(shopDir+"/bus.hcl", text, 0o644)
	r.admin.must("sh", "-c", `printf %s "$0" | ganglion secret set bus-token`, busToken)
	r.ganglion("secret", "generate", "bus-cluster")
}

type hostDialer struct{ netns string }

func (d hostDialer) Dial(network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return rig.DialIn(ctx, "/run/netns/"+d.netns, network, addr)
}

// openStream returns a stream with three replicas, as a client on a host sees it.
func (r *replicas) openStream(h *host, name string) (js jetstream.JetStream, stream jetstream.Stream) {
	addr := strings.Fields(h.must("getent", "hosts", "bus.main.internal"))[0] + ":4222"
	conn, err := nats.Connect(addr, nats.Token(busToken), nats.SetCustomDialer(hostDialer{h.Netns}),
		nats.MaxReconnects(-1), nats.ReconnectWait(200*time.Millisecond), nats.PingInterval(time.Second))
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(conn.Close)
	h.await(func() (err error) {
		if js, err = jetstream.New(conn); err == nil {
			stream, err = js.CreateOrUpdateStream(r.Context(), jetstream.StreamConfig{Name: name, Replicas: 3})
		}
		return err
	})
	return js, stream
}

// messages returns the content of a stream, once all its replicas are current.
func (r *replicas) messages(stream jetstream.Stream) (items []string, _ error) {
	info, err := stream.Info(r.Context())
	if err != nil {
		return nil, err
	}
	if peers := info.Cluster.Replicas; len(peers) != 2 || !peers[0].Current || !peers[1].Current {
		cluster, _ := json.Marshal(info.Cluster)
		return nil, fmt.Errorf("the replicas of %s are not current: %s", info.Config.Name, cluster)
	}
	for n := range info.State.LastSeq {
		msg, err := stream.GetMsg(r.Context(), n+1)
		if err != nil {
			return nil, err
		}
		items = append(items, string(msg.Data))
	}
	return items, nil
}

func (r *replicas) writeToBus(h *host) *memberWriter {
	js, stream := r.openStream(h, "writes")
	write := func(ctx context.Context, item string) error {
		_, err := js.Publish(ctx, "writes", []byte(item))
		return err
	}
	return r.startWriter("bus", write, func() ([]string, error) { return r.messages(stream) })
}

// restoreBus takes all members of NATS back to their backups.
func (r *replicas) restoreBus() {
	js, stream := r.openStream(r.admin, "restored")
	expect := func(want string) {
		r.admin.await(func() error {
			if got, err := r.messages(stream); strings.Join(got, " ") != want {
				return errors.Join(err, fmt.Errorf("the stream has %q, want %q", got, want))
			}
			return nil
		})
	}
	publish := func(item string) {
		if _, err := js.Publish(r.Context(), "restored", []byte(item)); err != nil {
			r.Fatal(err)
		}
	}

	publish("before")
	expect("before")
	r.ganglion("backup", "now", "bus")
	publish("after")
	expect("before after")
	r.ganglion("backup", "restore", "bus", "--yes")
	expect("before")
}
