//go:build linux

package process

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestCgroupV1MemoryLimitKillIsRecognisedAsOOM(t *testing.T) {
	needRoot(t)
	d := fresh(t, Config{})
	log, err := os.Open("/dev/kmsg")
	if err != nil || d.cg.v1memory == "" {
		t.Skip("needs the controllers of cgroup v1, and a kernel log that may be read")
	}
	log.Close()
	const (
		limit = 32 << 20
		// The driver moves a copy into its group after the exec.
		inGroup = `until grep -q 'memory:.*/web\.' /proc/self/cgroup; do :; done; `
		eat     = "dd if=/dev/zero of=/dev/null bs=256M count=1"
	)
	atLimit := workload.OOM{Killed: true, Limit: limit}
	for n, c := range []struct {
		name      string
		script    string
		singleton bool
		want      workload.OOM
	}{
		{"a program", "exec " + eat, false, atLimit},
		{"the child of a shell", eat + "; exit $?", false, atLimit},
		{"a singleton", "exec " + eat, true, atLimit},
		{"kill -9 after a lost worker", eat + "; kill -9 $$", false, workload.OOM{}},
	} {
		s := shell(n, inGroup+c.script)
		if c.singleton {
			s = leasedShell(n, inGroup+c.script, time.Hour)
		}
		s.Memory = limit
		h, err := d.Start(ctxOf(t), s, 1)
		if err != nil {
			t.Fatal(err)
		}
		if e := exitFrom(t, h); e.OOM != c.want || e.Signal != syscall.SIGKILL && e.Code != 137 {
			t.Errorf("%s: exit %+v, want %+v", c.name, e, c.want)
		}
		stop(t, h, 0)
		if err := d.Purge(ctxOf(t), s.ID); err != nil {
			t.Error(err)
		}
	}
}
