//go:build linux

package integration

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestBackupCopySkipsPipesAndKeepsNonUTF8FileNames(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	h := m.start(photosApps)
	m.inState(h, "photos", `mkdir -p d/sub; mkfifo d/pipe d/sub/pipe "$(printf 'd/pip\351')"
		echo acute >"$(printf 'd/caf\351.txt')"; echo grave >"$(printf 'd/caf\350.txt')"`, "")
	h.Must("backup", "now", "photos")

	laptop := t.TempDir()
	m.says(h, 0, "sockets, pipes and devices were left out: 3", "backup", "cp", "photos:data/d", laptop)
	if got, _ := filepath.Glob(laptop + "/d/*"); len(got) != 3 {
		t.Errorf("the copy has %q, want two files and a directory", got)
	}

	m.says(h, 0, ` state/d/caf\xe9.txt`+"\n", "backup", "files", "photos")
	m.says(h, 0, "from ", "backup", "cp", "photos:data/d/caf\xe9.txt", laptop)
	if got, err := os.ReadFile(laptop + "/caf\xe9.txt"); string(got) != "acute\n" {
		t.Errorf("the file has %q, %v", got, err)
	}
}

// pauseCopy begins to copy a file out of a backup, and stops reading once the first bytes have arrived.
func pauseCopy(t *testing.T, h *rig.Host, app, path string) *wire.CpReader {
	var request bytes.Buffer
	if err := wire.WriteJSONFrame(&request, wire.FrameStart, api.BackupFilesStart{Backup: api.BackupChoice{Of: app + "/0"}, Path: path}); err != nil {
		t.Fatal(err)
	}
	answer, err := h.Client().BackupFiles(t.Context(), app, h.Name, io.NopCloser(&request))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { answer.Close() })

	files := &wire.CpReader{R: answer}
	if _, _, err = wire.ReadFrame(answer); err == nil {
		_, err = files.Read(make([]byte, 1))
	}
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestStalledBackupDownloadsAreCancelled(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	h := m.start(photosApps)
	m.inState(h, "photos", "echo first >row; head -c 32M /dev/zero >film", "")
	h.Must("backup", "now", "photos")

	first, second := pauseCopy(t, h, "photos", "data/film"), pauseCopy(t, h, "photos", "data/film")
	out, err := commandOn(t.Context(), h, "timeout", "120", "ganglion", "backup", "cp", "photos:data/row", t.TempDir()).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "waiting for") {
		t.Fatalf("the third copy: %v\n%s", err, out)
	}

	_, firstErr := io.Copy(io.Discard, first)
	_, secondErr := io.Copy(io.Discard, second)
	if err := errors.Join(firstErr, secondErr); err == nil || !strings.Contains(err.Error(), "repeat the command") {
		t.Errorf("the paused copies end with %v", err)
	}
}

func TestConfinedTokenIsNeverShownTheBackupRepositoryLocation(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	h := m.start(photosApps)
	m.inState(h, "photos", "echo first >row", "")
	h.Must("backup", "now", "photos")
	token := strings.TrimSpace(h.Must("token", "create", "--role", "operator", "--can", "write", "--app", "photos", "--confined", "--name", "ci"))
	pipeline := func(line, want string) {
		t.Helper()
		const enter = `export HOME=$0 XDG_CONFIG_HOME= GANGLION_ADDR=https://$1:7947; ganglion `
		out, _ := commandOn(t.Context(), h, "sh", "-c", enter+line, h.Dir, h.Addr, token).CombinedOutput()
		if !strings.Contains(string(out), want) || strings.Contains(string(out), m.repository) {
			t.Errorf("%s: want %q, and not the repository, in\n%s", line, want, out)
		}
	}
	pipeline(`login "$1" --token "$2"`, "(confined)")

	m.awaitBackupOfMesh(h) // a restic that still writes would create the directory again
	if err := os.Rename(m.repository, m.repository+".unmounted"); err != nil {
		t.Fatal(err)
	}
	m.says(h, 1, m.repository, "backup", "check")
	for _, line := range []string{"backup now photos", "backup verify photos", "status -o json", "status photos -o json"} {
		pipeline(line, "mount the disk")
	}
	for _, line := range []string{"status", "why photos", "volume list", "backup list", "backup files photos"} {
		pipeline(line, "")
	}
}
