// Program keeps a ledger in each directory among its arguments. The first argument is its behaviour, and the second
// the socket of its witness. With "dump FILE" or "load FILE" it runs that command of a backup instead.
package main

import (
	"bufio"
	"cmp"
	"crypto/sha256"
	"fmt"
	"log"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
)

type witness struct {
	conn    net.Conn
	answers *bufio.Reader
}

func (w witness) ask(verb, text string, number int) (answer int) {
	fmt.Fprintln(w.conn, verb, text, number)
	_, err := fmt.Fscanln(w.answers, &answer)
	must(err)
	return answer
}

func (w witness) Begin(volume string, last int) int { return w.ask("begin", volume, last) }
func (w witness) Acknowledge(write int)             { w.ask("acknowledge", "-", write) }
func (w witness) Unsealed(volume string)            { w.ask("unsealed", volume, 0) }

func main() {
	if os.Args[1] == ledger.Dump || os.Args[1] == ledger.Load {
		must(ledger.RunCommand(os.Args[1], os.Args[2], os.Stdin, os.Stdout))
		return
	}

	conn, err := net.Dial("unix", os.Args[2])
	must(err)
	app := os.Getenv("GANGLION_APP")
	id := app + "/" + os.Getenv("GANGLION_COPY")
	run := ledger.Run{
		Copy: id, Behaviour: ledger.Behaviour(os.Args[1]), Volumes: map[string]string{},
		Witness: witness{conn, bufio.NewReader(conn)},
	}
	for _, dir := range os.Args[3:] {
		run.Volumes[filepath.Base(dir)] = dir
	}
	run.UseDir(app, os.Getenv(ledger.EnvDir), os.Getenv("STATE_DIR"))

	// The nonce ends with the generation.
	fmt.Fprintln(conn, os.Getenv("GANGLION_HOST"), id, os.Getenv("GANGLION_NONCE"), os.Getenv("GANGLION_VERSION"), cmp.Or(os.Getenv(ledger.EnvRelease), "0"))
	var port listener
	for range time.Tick(ledger.Every) {
		run.Tick()
		if run.Works() {
			sha256.Sum256(work)
		}
		if status, ended := run.Exit(); ended {
			os.Exit(status)
		}
		port.setOpen(run.Serves() && os.Getenv(ledger.EnvPort) != "")
	}
}

// work takes a few percent of a core if it is hashed at each tick.
var work = make([]byte, 8<<20)

// listener is the port that a check connects to.
type listener struct{ open net.Listener }

func (l *listener) setOpen(open bool) {
	switch {
	case open && l.open == nil:
		port, err := net.Listen("tcp", ":"+os.Getenv(ledger.EnvPort))
		must(err)
		l.open = port
		go func() {
			for conn, err := port.Accept(); err == nil; conn, err = port.Accept() {
				conn.Close()
			}
		}()
	case !open && l.open != nil:
		must(l.open.Close())
		l.open = nil
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
