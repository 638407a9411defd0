//go:build linux

package program

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestOOMLogExplainsExits(t *testing.T) {
	const limit = 64 << 20
	summary := func(short, group string) string {
		return "6,1,2,-;oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=/,mems_allowed=0," + short + ",task_memcg=" + group + ",task=a,pid=1,uid=0\n"
	}
	victim := func(cause string, pid int) string {
		return fmt.Sprintf("3,2,3,-;%s: Killed process %d (a) total-vm:9kB, anon-rss:8kB\n", cause, pid)
	}
	const ofGroup = "Memory cgroup out of memory"
	own := summary("oom_memcg=/s/web.1", "/s/web.1")
	killed, shell := workload.Exit{Known: true, Signal: syscall.SIGKILL}, workload.Exit{Known: true, Code: 137}
	atLimit, ofHost := workload.OOM{Killed: true, Limit: limit}, workload.OOM{Killed: true}
	for name, c := range map[string]struct {
		log  []string
		exit workload.Exit
		want workload.OOM
	}{
		"the first process":               {[]string{own, victim(ofGroup, 7)}, killed, atLimit},
		"no summary":                      {[]string{victim(ofGroup, 7)}, killed, atLimit},
		"the child of a shell":            {[]string{own, victim(ofGroup, 8)}, shell, atLimit},
		"the host":                        {[]string{summary("global_oom", "/s/web.1"), victim("Out of memory", 7)}, killed, ofHost},
		"a limit above the copy":          {[]string{summary("oom_memcg=/s", "/s/web.1"), victim(ofGroup, 7)}, killed, ofHost},
		"an old kill in an unknown group": {[]string{victim(ofGroup, 8)}, shell, workload.OOM{}},
		"kill -9":                         {nil, killed, workload.OOM{}},
		"kill -9 after a lost worker":     {[]string{own, victim(ofGroup, 8)}, killed, workload.OOM{}},
		"exit 1 after a lost worker":      {[]string{own, victim(ofGroup, 8)}, workload.Exit{Known: true, Code: 1}, workload.OOM{}},
		"another copy":                    {[]string{summary("oom_memcg=/s/myweb.1", "/s/myweb.1"), victim(ofGroup, 8)}, shell, workload.OOM{}},
		"a line that a program wrote":     {[]string{"1" + victim(ofGroup, 7)}, killed, workload.OOM{}},
	} {
		l := &OOMLog{fd: -1}
		for _, record := range c.log {
			l.parseRecord(record)
		}
		if got := l.Explain(c.exit, "web.1", limit, 7).OOM; got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
		if l.Explain(c.exit, "web.1", limit, 7).OOM.Killed {
			t.Errorf("%s: one kill explains two exits", name)
		}
	}
}
