//go:build linux

package nspawn

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// withRsyslog is a host for examples/ship-logs.
var withRsyslog = Options{Packages: []string{"rsyslog"}}

// A batch has 3 MB. It fits into the queue for journald, and four batches rotate the output of a copy.
const batchLines, linePadding = 300, 10_000

// batchWriter prints a batch of numbered lines whenever /opt/batch-N appears, and then a secret.
var batchWriter = fmt.Sprintf(`app "shop" {
  count = 2
  secret "password" { env = "PASSWORD" }
  run {
    command = ["sh", "-c", <<-END
      for batch in 1 2 3 4 5; do
        until test -e /opt/batch-$batch; do sleep 0.1; done
        for n in $(seq %d); do printf '%%d.%%d "é"\t%%0%dd\n' $batch $n 0; done
        echo "$batch with $PASSWORD" >&2
      done
      exec sleep 100000
    END
    ]
  }
}`, batchLines, linePadding)

// syslogReceiver counts the messages that it gets over TCP, without their priority and time.
type syslogReceiver struct {
	mu     sync.Mutex
	counts map[string]int
}

func (r *syslogReceiver) listen(t *testing.T, h *Host, port string) {
	l, err := rig.ListenIn(fmt.Sprintf("/proc/%d/ns/net", h.Leader()), "tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go r.read(conn)
		}
	}()
}

func (r *syslogReceiver) read(conn net.Conn) {
	defer conn.Close()
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		fields := strings.SplitN(lines.Text(), " ", 3)
		r.mu.Lock()
		r.counts[fields[len(fields)-1]]++
		r.mu.Unlock()
	}
}

// compare checks that the receiver has each message of the first batches once, and no others.
func (r *syslogReceiver) compare(batches int) error {
	want := map[string]bool{}
	for batch := 1; batch <= batches; batch++ {
		for copyN := range 2 {
			want[fmt.Sprintf("box shop %d stderr - %d with [secret password]", copyN, batch)] = true
			for n := 1; n <= batchLines; n++ {
				want[fmt.Sprintf("box shop %d stdout - %d.%d \"é\"\t%0*d", copyN, batch, n, linePadding, 0)] = true
			}
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	for message, n := range r.counts {
		// If rsyslog ends while its receiver is down, it may queue the lines twice that it was about to send.
		mayRepeat := strings.Contains(message, " - 4")
		if !want[message] || n > 1 && !mayRepeat {
			return fmt.Errorf("got %d of %.100q", n, message)
		}
	}
	if len(r.counts) != len(want) {
		return fmt.Errorf("got %d of %d lines", len(r.counts), len(want))
	}
	return nil
}

// The recipe ships each line, with labels and masks: lines from before its first start, from while it is stopped and
// while the receiver is down, and across the rotation of the copies' files and of the journal.
func TestRecipeShipsEachLineWithRsyslog(t *testing.T) {
	t.Parallel()
	a := startMeshOn(t, Boot(t, withRsyslog), "--name", "box")
	a.CopyIn(t, "../../examples/ship-logs/ship-logs.hcl", "/opt/ship-logs.hcl", 0o644)
	a.must("ganglion", "secret", "generate", "password")
	a.apply(batchWriter)
	write := func(batch int) {
		t.Helper()
		a.must("touch", fmt.Sprint("/opt/batch-", batch))
		a.await("the journal has the batch", func() error {
			_, err := a.try("sh", "-c", `test $(journalctl -q -o cat GANGLION_APP=shop _UID=0 | wc -l) = $0`, fmt.Sprint(2*batch*(batchLines+1)))
			return err
		})
	}
	ship := func(port string) {
		t.Helper()
		a.must("ganglion", "apply", "/opt/ship-logs.hcl", "--var", "receiver=127.0.0.1", "--var", "port="+port)
	}
	receiver := &syslogReceiver{counts: map[string]int{}}
	arrives := func(batch int) {
		t.Helper()
		a.await(fmt.Sprint("batch ", batch), func() error { return receiver.compare(batch) })
	}

	write(1)
	a.must("sh", "-c", `printf 'MESSAGE=forged\nGANGLION_APP=shop\n' | setpriv --reuid=nobody logger --journald`)
	receiver.listen(t, a.Host, "5140")
	ship("5140")
	arrives(1)

	a.must("journalctl", "--rotate")
	write(2)
	arrives(2)

	a.must("ganglion", "stop", "ship-logs")
	write(3)
	a.must("ganglion", "start", "ship-logs")
	arrives(3)

	ship("5141") // a new version, whose receiver is down
	write(4)
	a.must("ganglion", "restart", "ship-logs")
	receiver.listen(t, a.Host, "5141")
	arrives(4)

	write(5)
	arrives(5)
	a.must("sh", "-c", "ls /var/lib/ganglion/output/shop/0/stdout.*.log")
}
