package workloadtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// testActivity runs a run.before, and then a command whose work is done by an orphan. It needs a real shell.
func testActivity(t *testing.T, b *bench) {
	s := b.spec("db", 1, []string{
		"/bin/sh", "-c", `(exec "${1}" "${2}" "${3}") || exit; shift 3; exec "$@"`, workload.BeforeName,
		"/bin/sh", "-c", `until test -e "$STATE_DIR/memory"; do sleep 0.1; done`,
		"/bin/sh", "-c", `(while :; do echo ` + workload.BeforeName + ` >/dev/null; done &); sleep 1000; true`,
	})
	read := func(h workload.Handle) workload.Activity {
		t.Helper()
		a, err := b.d.(workload.ActivityReader).ReadActivity(h.Instance())
		if err != nil {
			t.Fatal(err)
		}
		return a
	}

	if a := read(b.start(s, 1)); !a.Before {
		t.Errorf("at the start: %+v", a)
	}
	h := b.restart()[0]
	defer b.stop(h, 0)
	first := read(h)
	if !first.Before {
		t.Errorf("after the adoption: %+v", first)
	}

	b.eventually(s, b.p.Remember)
	waittest.For(t, "the command works", func() error {
		if a := read(h); a.Before || a.CPU < first.CPU+200*time.Millisecond || a.IO < first.IO+100_000 {
			return fmt.Errorf("%+v", a)
		}
		return nil
	})
}
