// Program keeps a ledger in each directory among its arguments. The first argument is the socket of
// its witness. With "dump FILE" or "load FILE" it runs that command of a backup instead.
package main

import (
	"bufio"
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
	if _, err := fmt.Fscanln(w.answers, &answer); err != nil {
		log.Fatal(err)
	}
	return answer
}

func (w witness) Begin(volume string, last int) int { return w.ask("begin", volume, last) }
func (w witness) Acknowledge(write int)             { w.ask("acknowledge", "-", write) }
func (w witness) Unsealed(volume string)            { w.ask("unsealed", volume, 0) }

func main() {
	if os.Args[1] == ledger.Dump || os.Args[1] == ledger.Load {
		if err := ledger.RunCommand(os.Args[1], os.Args[2], os.Stdin, os.Stdout); err != nil {
			log.Fatal(err)
		}
		return
	}

	conn, err := net.Dial("unix", os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	run := ledger.Run{
		Copy: os.Getenv("GANGLION_APP") + "/" + os.Getenv("GANGLION_COPY"), Volumes: map[string]string{},
		Witness: witness{conn, bufio.NewReader(conn)},
	}
	for _, dir := range os.Args[2:] {
		run.Volumes[filepath.Base(dir)] = dir
	}
	fmt.Fprintln(conn, os.Getenv("GANGLION_HOST"), run.Copy, os.Getenv("GANGLION_NONCE")) // it ends with the generation
	for range time.Tick(ledger.Every) {
		run.Tick()
	}
}
