//go:build linux

package install

import (
	"fmt"
	"strings"
	"testing"
)

const logRule = `sense "oom" {
  files = ["/var/log/search.log"]
  match = "OutOfMemoryError"
}
reflex "search" {
  scope        = "unit:search.service"
  when         = "sense.oom.count > 0"
  act          = [restart()]
  local_repair = true
}
`

// installSearch starts a service that keeps its log open, and writes each line of the FIFO /run/search to it.
const installSearch = `mkfifo /run/search
echo "an old OutOfMemoryError" >/var/log/search.log
printf '[Service]\nExecStart=/bin/sh -c "exec cat <>/run/search"\nStandardOutput=append:/var/log/search.log\n' >/etc/systemd/system/search.service
printf '[Install]\nWantedBy=multi-user.target\n' >>/etc/systemd/system/search.service
systemctl daemon-reload
systemctl enable --now search
`

// The hosts come from init and join alone, and have no configuration.
func TestPatternInALogRestartsAUnitAcrossRotation(t *testing.T) {
	t.Parallel()
	c := openClinic(t, "l")
	renamed, truncated, healthy := c.hosts[0], c.hosts[1], c.hosts[2]
	started := map[*host]string{}
	for _, h := range c.hosts {
		h.must("bash", "-ec", installSearch)
		started[h] = h.property("search", "MainPID")
	}

	c.admin.write("/root/rule.hcl", logRule, 0o644)
	c.admin.await(func() error { // a loaded host may answer too late
		if out, _ := c.admin.try("ganglion", "reflex", "try", "/root/rule.hcl"); strings.Count(out, "would restart() at the next event") != 3 {
			return fmt.Errorf("reflex try:\n%s", out)
		}
		return nil
	})
	c.ganglion("apply", "/root/rule.hcl")
	for _, h := range c.hosts {
		h.await(func() error {
			return runScript(h, fmt.Sprintf("ls -l /proc/%s/fd | grep -q search.log", h.property("ganglion", "MainPID")))
		})
	}

	const rename, copyTruncate = "mv search.log search.log.1; touch search.log", "cp search.log search.log.1; truncate -s 0 search.log"
	healthy.must("sh", "-ec", "cd /var/log; echo all is well >/run/search; "+copyTruncate+"; echo still well >/run/search; "+rename)
	for h, rotate := range map[*host]string{renamed: rename, truncated: copyTruncate} {
		h.must("sh", "-ec", "cd /var/log; "+rotate+"; echo 'java.lang.OutOfMemoryError: hunter2' >/run/search")
		took := h.await(func() error {
			if pid := h.property("search", "MainPID"); pid == started[h] || pid == "0" {
				return fmt.Errorf("search was not restarted on %s after %s", h.Name, rotate)
			}
			return nil
		})
		t.Logf("from the line to the restart, after %s: %v", rotate, took)
	}

	c.admin.await(func() error {
		if fired := c.ganglion("events", "-o", "json", "reflex.search.*.fired"); strings.Count(fired, "sense.oom.count") != 2 || strings.Contains(fired, "hunter2") {
			return fmt.Errorf("want two events, without text of the log:\n%s", fired)
		}
		return nil
	})
	if healthy.property("search", "MainPID") != started[healthy] {
		t.Error("the healthy unit was restarted")
	}
}
