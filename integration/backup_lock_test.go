package integration

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/workload/restic/restictest"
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
	h.File("restic", "#!/bin/sh\n"+h.File("real-restic", restictest.Prompt(exec.Command("restic").Path))+` "$@" && exit
case $* in *--no-lock*) ;; *) rm `+m.repository+`/locks/* ;; esac
exit 1
`)
	for _, args := range commands {
		m.leaveLock()
		h.Must(args...)
	}
}

// leaveLock kills a restic that has the repository for itself.
func (m savingMesh) leaveLock() {
	holder := exec.Command("restic", "--no-cache", "--repo", m.repository, "key", "passwd")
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
