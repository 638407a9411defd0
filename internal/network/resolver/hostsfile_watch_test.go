package resolver

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestWatchFileReportsChanges(t *testing.T) {
	path := filepath.Join(t.TempDir(), "hosts")
	var changed atomic.Bool
	go WatchFile(t.Context(), path, func() { changed.Store(true) })
	for _, script := range []string{":", "echo a >$0", ": >$0", "echo b >$0.new; mv $0.new $0", "rm $0", ": >$0.real; ln -s $0.real $0", "echo c >$0.real"} {
		if err := exec.Command("sh", "-ec", script, path).Run(); err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, script, func() bool { return changed.Swap(false) })
	}
}

func TestLinesOfAnotherWriterAreKept(t *testing.T) {
	const line, block = "127.0.0.1 localhost\n", blockBegin + ":\n" + blockEnd + "\n"
	h := HostsFile{Path: filepath.Join(t.TempDir(), "hosts")}
	other, err := os.Create(h.Path)
	if err != nil {
		t.Fatal(err)
	}
	early := h.Set([]byte(block))
	other.WriteString(line)
	other.Close()
	err = h.Set([]byte(block))
	if got, _ := os.ReadFile(h.Path); string(got) != line+block || err != nil || !errors.Is(early, errBeingWritten) {
		t.Errorf("the file has %q; errors: %v, then %v", got, early, err)
	}
}
