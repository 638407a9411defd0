//go:build linux

// Probe stands in for every program of an image. It reports its setting and answers on ports.
package main

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/ganglion-mesh/ganglion/integration/standin"
)

func main() {
	if os.Args[0] == standin.Script {
		os.Args = os.Args[1:]
	}
	var spec standin.Spec
	text, err := os.ReadFile(standin.SpecFile)
	must(err)
	must(json.Unmarshal(text, &spec))
	question, once := spec.Once[standin.Key(os.Args)]
	switch {
	case os.Args[0] == standin.Ask:
		must(json.Unmarshal([]byte(os.Args[1]), &question))
		answer(question)
	case spec.Checks[standin.Key(os.Args)]:
		must(os.WriteFile(standin.Checked, nil, 0o644))
	case once:
		answer(question)
	default:
		stop := make(chan os.Signal, 1)
		signal.Notify(stop, syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT)
		answer(question)
		for _, address := range spec.Listen {
			listen(address)
		}
		<-stop
	}
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "probe:", err)
		os.Exit(1)
	}
}

// listen answers on a port. It may be taken, if two copies of an image share a network.
func listen(address string) {
	name := []byte(os.Getenv("GANGLION_APP"))
	network, addr, _ := strings.Cut(address, " ")
	if network == "udp" {
		if conn, err := net.ListenPacket(network, addr); err == nil {
			go func() {
				for {
					_, from, err := conn.ReadFrom(make([]byte, 1))
					must(err)
					_, _ = conn.WriteTo(name, from) // the caller asks again
				}
			}()
		}
	} else if l, err := net.Listen(network, addr); err == nil {
		go func() {
			for {
				conn, err := l.Accept()
				must(err)
				_, _ = conn.Write(name) // a check may have hung up
				conn.Close()
			}
		}()
	}
}

func answer(q standin.Question) {
	a := standin.Answer{
		Args: os.Args, Env: os.Environ(), UID: os.Getuid(), GID: os.Getgid(),
		Errors: map[string]string{}, Paths: map[string]standin.Path{}, Apps: map[string]string{},
	}
	a.Dir, _ = os.Getwd()         // the test reports an empty one
	a.Hostname, _ = os.Hostname() // likewise
	note := func(what string, err error) {
		if err != nil {
			a.Errors[what] = err.Error()
		}
	}
	for _, mark := range q.Create {
		note(mark.Name, create(mark))
	}
	for _, name := range q.Read {
		p, err := read(name)
		a.Paths[name] = p
		note(name, err)
	}
	var calls sync.WaitGroup
	var mu sync.Mutex
	for _, address := range q.Dial {
		calls.Go(func() {
			app, err := standin.Dialer(new(net.Dialer).DialContext).Call(address)
			mu.Lock()
			defer mu.Unlock()
			a.Apps[address] = app
			note(address, err)
		})
	}
	calls.Wait()
	text, err := json.Marshal(a)
	must(err)
	for piece := range slices.Chunk(text, 1000) {
		fmt.Println(standin.AnswerPrefix + hex.EncodeToString(piece))
	}
}

func create(mark standin.Mark) error {
	if mark.Drop && os.Getuid() == 0 {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		_ = syscall.Setfsuid(standin.Dropped) // without CAP_SETUID it stays root
		defer syscall.Setfsuid(0)             //nolint:errcheck // likewise
	}
	return os.WriteFile(mark.Name, nil, 0o644)
}

func read(name string) (p standin.Path, err error) {
	var fs syscall.Statfs_t
	if name, err = filepath.EvalSymlinks(name); err != nil {
		return p, err
	}
	if err := syscall.Statfs(name, &fs); err != nil {
		return p, err
	}
	mounts, _ := os.ReadFile("/proc/self/mountinfo") // without it nothing counts as mounted
	p.ReadOnly = fs.Flags&syscall.MS_RDONLY != 0
	for line := range strings.Lines(string(mounts)) {
		p.Mounted = p.Mounted || strings.ReplaceAll(strings.Fields(line)[4], `\040`, " ") == name
	}
	info, err := os.Stat(name)
	switch {
	case err != nil:
	case info.IsDir():
		var entries []os.DirEntry
		entries, err = os.ReadDir(name)
		for _, e := range entries {
			p.Entries = append(p.Entries, e.Name())
		}
	case info.Mode().IsRegular():
		var content []byte
		content, err = os.ReadFile(name)
		p.Content = strings.ToValidUTF8(string(content), "?")
	}
	return p, err
}
