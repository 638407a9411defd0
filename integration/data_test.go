package integration

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// database declares a program that appends numbers to a file of its volume and logs each as
// safe once it is synced. At its start it logs the last number in the file.
func (w witness) database() string {
	script := fmt.Sprintf(`umask 0; exec 9>>%[1]s/lock; flock -n 9 || echo "db on $GANGLION_HOST" >>%[1]s/doubled
n=$(tail -n 1 %[1]s/db/log); test "$n" || n=0; echo "found $n $GANGLION_HOST" >>%[1]s/story
test -e %[1]s/db/ballast || head -c 60000000 /dev/urandom >%[1]s/db/ballast
while :; do n=$((n+1)); echo $n >>%[1]s/db/log; sync %[1]s/db/log; echo "safe $n $GANGLION_HOST" >>%[1]s/story; done`, w.dir)
	return fmt.Sprintf("app \"db\" {\n  singleton = true\n  run {\n    command = [\"/bin/sh\", \"-c\", %q]\n  }\n  volume \"data\" { path = %q }\n}\n",
		script, w.dir+"/db")
}

// checkStory checks that each start finds all safe numbers, and that numbers only rise. It
// returns the last number.
func (w witness) checkStory(t *testing.T) (last int) {
	t.Helper()
	f, err := os.Open(filepath.Join(w.dir, "story"))
	if err != nil {
		return 0
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		var what, host string
		var n int
		if got, _ := fmt.Sscan(lines.Text(), &what, &n, &host); got != 3 {
			continue // the line is incomplete
		}
		// A start may also find one number that was written but not yet logged as safe.
		if what == "found" && (n < last || n > last+1) || what == "safe" && n <= last {
			t.Errorf("%q after %d was safe", lines.Text(), last)
		}
		last = max(last, n)
	}
	return last
}

// A program is moved with its data while it writes, and the leader is killed during the move.
// No synced write is lost.
func TestDataIsMovedWhileItIsWritten(t *testing.T) {
	w := newWitness(t) // first, so that it is removed after its writers have ended
	r := rig.New(t, 3)
	r.Start()
	r.Hosts[0].Must("apply", "--detach", r.Hosts[0].File("db.hcl", w.database()))
	st, _ := awaitReady(t, r.Hosts[0], "db", 1)
	for round := range 3 {
		wrote := w.checkStory(t)
		rig.Await(t, func() error {
			if n := w.checkStory(t); n < wrote+20 {
				return fmt.Errorf("it has written up to %d", n)
			}
			return nil
		})
		from := st.Copies[0].Host
		to := r.Hosts[round%3]
		if to.Name == from {
			to = r.Hosts[(round+1)%3]
		}
		awaitVoters(t, r, 3) // another voter must be able to take over
		leader := r.Leader()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		c := leader.Client()
		if err := c.Post(ctx, "/v1/apps/db/move", url.Values{"copy": {"0"}}, api.MoveRequest{Host: to.Name}, nil); err != nil {
			t.Fatal(err)
		}
		cancel()
		c.CloseIdle()
		rig.Await(t, func() error { // until the transfer has begun or is over
			st, err := status(leader, "db")
			if err == nil && len(st.Data) == 1 && st.Data[0].Host == from && (st.Data[0].Moving == nil || st.Data[0].Moving.Bytes == 0) {
				err = fmt.Errorf("nothing is copied yet: %+v", st.Data[0])
			}
			return err
		})
		leader.Kill()
		asked := r.Hosts[0]
		if asked == leader {
			asked = r.Hosts[1]
		}
		begun := time.Now()
		rig.Await(t, func() error {
			var m api.Mesh
			err := asked.Get("/v1/mesh", &m)
			if err == nil && (m.Leader == "" || m.Leader == leader.Name) {
				err = errors.New("nobody else leads")
			}
			return err
		})
		leader.StartAgent() // the data may be there, or on its way there
		st, _ = awaitReady(t, asked, "db", 1, from)
		t.Logf("from %s to %s, with the leader %s killed: %v", from, to.Name, leader.Name, time.Since(begun))
		r.AwaitHosts(3)
	}
	w.check(t)
	if w.checkStory(t) < 60 {
		t.Error("it has hardly written")
	}
}
