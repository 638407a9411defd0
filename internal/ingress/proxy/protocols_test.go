package proxy

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/net/websocket"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestCurlWorksThroughTheProxy(t *testing.T) {
	tiertest.Heavy(t, "runs curl")
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("needs curl")
	}
	r := onLoopback(t)
	table := web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
		body, _ := io.ReadAll(req.Body)
		fmt.Fprint(w, req.Method, " ", string(body))
	}))
	table.Routes[0].Plain, table.HTTPSPort = false, int(netip.MustParseAddrPort(r.secure).Port())
	r.SetTable(table)
	root := filepath.Join(t.TempDir(), "root.pem")
	must(t, os.WriteFile(root, r.pem, 0o600))
	for _, version := range []string{"1.1", "2"} {
		out, err := exec.Command("curl", "-q", "-sS", "--noproxy", "*", "--http"+version, "--location", "--cacert", root,
			"--connect-to", "web.test:80:"+r.plain, "--connect-to", "web.test::127.0.0.1:", "--header", "Expect: 100-continue",
			"--data", "order", "--write-out", " %{scheme} %{http_version}", "http://web.test/").CombinedOutput()
		want(t, fmt.Sprint("curl, with error ", err), strings.ToLower(string(out)), "post order https "+version)
	}
}

func TestWebSocketWorksThroughTheProxy(t *testing.T) {
	t.Parallel()
	r := onLoopback(t)
	closed := make(chan struct{})
	r.SetTable(web(r.copy("v1", websocket.Handler(func(c *websocket.Conn) {
		defer close(closed)
		for message := ""; websocket.Message.Receive(c, &message) == nil; {
			websocket.Message.Send(c, strings.ToUpper(message))
		}
	}).ServeHTTP)))
	conn, err := tls.Dial("tcp", r.secure, &tls.Config{ServerName: "web.test", InsecureSkipVerify: true})
	must(t, err)
	config, err := websocket.NewConfig("wss://web.test/chat", "https://web.test")
	must(t, err)
	c, err := websocket.NewClient(config, conn)
	must(t, err)
	for _, message := range []string{"hello", strings.Repeat("long", 1<<18)} {
		var reply string
		must(t, websocket.Message.Send(c, message))
		must(t, websocket.Message.Receive(c, &reply))
		want(t, "the reply is right", reply == strings.ToUpper(message), true)
	}
	conn.Close()
	<-closed
}

// Both ends are Python's grpcio, which shares no code with net/http.
func TestGRPCWorksThroughTheProxy(t *testing.T) {
	tiertest.Slow(t, "starts Python")
	t.Parallel()
	const python, peer = "/usr/bin/python3", "testdata/grpc_peer.py"
	if exec.Command(python, "-c", "import grpc").Run() != nil {
		t.Skip("needs python3-grpcio")
	}
	server := exec.Command(python, peer)
	input, _ := server.StdinPipe()
	output, _ := server.StdoutPipe()
	must(t, server.Start())
	defer func() { input.Close(); server.Process.Kill(); server.Wait() }()
	var port uint16
	_, err := fmt.Fscan(output, &port)
	must(t, err)

	r := onLoopback(t)
	r.SetTable(web(Backend{Addr: netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port), Version: "v1"}))
	for address, root := range map[string][]byte{r.plain: nil, r.secure: r.pem} {
		client := exec.Command(python, peer, address, string(root))
		client.Stderr = t.Output()
		out, err := client.Output()
		want(t, fmt.Sprint("calls, with error ", err), string(out), "3000000\nNOT_FOUND no such thing\none\nABORTED enough late\nA\nB\n[] OK\n")
	}
}

// The test is not parallel, because it reads the memory of the whole process.
func TestLargeBodiesTakeLittleMemory(t *testing.T) {
	tiertest.Slow(t, "moves half a gigabyte")
	const size = 128 << 20
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := live()
	consume := func(what string, body io.Reader) {
		n, _ := io.CopyN(io.Discard, body, size/2)
		if grown := live() - before; grown > 24<<20 {
			t.Errorf("%s: the heap grew by %d MB", what, grown>>20)
		}
		m, _ := io.Copy(io.Discard, body)
		want(t, what, n+m, size)
	}
	r := onLoopback(t)
	r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
		consume("upload", req.Body)
		io.CopyN(w, zeros{}, size)
	})))
	for _, major := range []int{1, 2} {
		resp, err := r.client(major).Post("https://web.test/", "", io.LimitReader(zeros{}, size))
		must(t, err)
		consume("download", resp.Body)
	}
}

func TestServersHandOverASocketWithoutLoss(t *testing.T) {
	t.Parallel()
	r := onLoopback(t) // for the copy and the clients
	var runs, answers atomic.Int64
	table := web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) { runs.Add(1); echo(w, req) }))
	held := listenOnLoopback(t).(*net.TCPListener)
	defer held.Close()
	r.plain = held.Addr().String()
	socket, err := held.File()
	must(t, err)
	defer socket.Close()
	start := func() (stop func()) {
		l, err := net.FileListener(socket)
		must(t, err)
		s := New(slog.New(slog.DiscardHandler))
		s.SetTable(table)
		ctx, cancel := context.WithCancel(t.Context())
		served := make(chan error)
		go func() { served <- s.Serve(ctx, l, nil) }()
		return func() { cancel(); must(t, <-served) }
	}
	stop := start()
	var done atomic.Bool
	var clients sync.WaitGroup
	for i := range 4 {
		c := r.client(1 + i%2)
		clients.Go(func() {
			defer c.CloseIdleConnections()
			for !done.Load() {
				if a := post(c); a.body != "order" {
					t.Errorf("a POST failed: %+v", a)
				}
				answers.Add(1)
			}
		})
	}
	for range 5 {
		next := answers.Load() + 100
		waittest.Until(t, "requests", func() bool { return answers.Load() > next })
		old := stop
		stop = start()
		old()
	}
	done.Store(true)
	clients.Wait()
	stop()
	want(t, "runs", runs.Load(), answers.Load())
}

func TestStreamsCloseWhenTheirBackendLosesItsRole(t *testing.T) {
	t.Parallel()
	r := onLoopback(t)
	backend := r.copy("v1", websocket.Handler(func(c *websocket.Conn) { io.Copy(c, c) }).ServeHTTP)
	open := func(selected bool) *websocket.Conn {
		table := web(backend)
		table.Routes[0].Selected = selected
		r.SetTable(table)
		config, err := websocket.NewConfig("ws://web.test/", "http://web.test")
		must(t, err)
		c, err := websocket.NewClient(config, r.open(""))
		must(t, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	stays, ends := open(false), open(true)
	r.SetTable(web())
	untilClosed(ends)
	must(t, websocket.Message.Send(stays, "hello"))
	must(t, websocket.Message.Receive(stays, new(string)))
}
