package integration

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

// Each command meets a real lock, which ends once restic has been refused.
func TestRequestsWaitForALockedRepository(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	h := m.start(photosApps)
	m.inState(h, "photos", "echo first >row", "")
	commands := [][]string{{"backup", "now", "photos"}, {"backup", "mesh"}, {"backup", "check"}}
	for _, args := range commands[:2] { // so that no first backup runs later
		h.Must(args...)
	}
	m.onRefusal("rm " + m.repository + "/locks/*")
	for _, args := range commands {
		m.leaveLock("key", "passwd") // an exclusive one
		h.Must(args...)
	}
}

func TestMeshIsBackedUpWhileARepositoryCheckWaitsForALock(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	h := m.start()
	h.Must("backup", "mesh")
	m.leaveLock("backup", "--stdin")
	m.onRefusal("touch " + h.Dir + "/refused")
	h.Must("apply", h.File("target.hcl", strings.Replace(fmt.Sprintf(lostTarget, m.repository), "@yearly", "@every 1s", 1)))
	rig.Await(t, func() error { _, err := os.Stat(h.Dir + "/refused"); return err })
	snapshots := func() int { list, _ := os.ReadDir(m.repository + "/snapshots"); return len(list) }
	before := snapshots()
	if h.Must("backup", "mesh"); snapshots() == before {
		t.Error("the repository has no new backup")
	}
}

// The agent is killed during a dump. The lock blocks none of its successor's backups, so no failure leads to its removal.
func TestLockOfAKilledAgentIsRemoved(t *testing.T) {
	t.Parallel()
	const dump = `dump {
		command = ["sh", "-c", "cd $STATE_DIR; if rm hang; then head -c 4M /dev/zero; touch locked; sleep 1000; fi; echo rows"]
		restore = ["cat"]
	}`
	m := newSavingMesh(t, 1)
	h := m.start(fmt.Sprintf(dumpedApp, "db", `run { command = ["sleep", "100000"] }`, dump))
	h.Must("backup", "now", "db")
	h.Must("backup", "mesh")

	m.inState(h, "db", "touch hang", "")
	var waiting sync.WaitGroup
	defer waiting.Wait()
	waiting.Go(func() { h.CLI("backup", "now", "db") })
	m.inState(h, "db", "until test -e locked; do sleep 0.1; done", "")
	h.Kill()
	left, _ := filepath.Glob(m.repository + "/locks/*")
	if len(left) == 0 {
		t.Fatal("the killed restic has left no lock")
	}

	h.StartAgent()
	rig.Await(t, func() error {
		for _, lock := range left {
			if _, err := os.Stat(lock); err == nil {
				return fmt.Errorf("%s is still there", lock)
			}
		}
		return nil
	})
}

// onRefusal runs a script whenever a restic of the agent fails that needs a lock.
func (m savingMesh) onRefusal(script string) {
	h := m.Hosts[0]
	restic := h.File("real-restic", restictest.Prompt(exec.Command("restic").Path))
	h.File("restic", fmt.Sprintf("#!/bin/sh\n%s \"$@\" && exit\ncase $* in *--no-lock*) ;; *) %s ;; esac\nexit 1\n", restic, script))
}

// leaveLock kills a restic that waits for its input.
func (m savingMesh) leaveLock(args ...string) {
	holder := exec.Command("restic", append([]string{"--no-cache", "--repo", m.repository}, args...)...)
	holder.Env = []string{"RESTIC_PASSWORD=" + restictest.Password}
	_, err := holder.StdinPipe()
	if err := errors.Join(err, holder.Start()); err != nil {
		m.t.Fatal(err)
	}
	defer func() { holder.Process.Kill(); holder.Wait() }()
	rig.Await(m.t, func() error {
		if locks, _ := filepath.Glob(m.repository + "/locks/" + strings.Repeat("?", 64)); len(locks) == 0 {
			return os.ErrNotExist
		}
		return nil
	})
}
