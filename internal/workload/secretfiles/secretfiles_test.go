package secretfiles

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

type self struct{}

func (self) Reserve(context.Context, workload.Spec) (int, int, error) {
	return os.Getuid(), os.Getgid(), nil
}
func (self) Release(context.Context, workload.CopyID) error { return nil }

var spec = workload.Spec{ID: workload.CopyID{App: "db"}, Secrets: []workload.Secret{{Name: "pw", Value: []byte("value")}}}

func inShm(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "secretfiles-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, "root")
}

func TestSecretsNeedATmpfs(t *testing.T) {
	const other = "/proc/ganglion/secrets"
	err := New([]string{other}, self{}).Write(t.Context(), spec)
	if !errors.As(err, new(*workload.StartError)) || !strings.Contains(err.Error(), "tmpfs") {
		t.Errorf("without a tmpfs: %v", err)
	}
	root := inShm(t)
	if dir, err := New([]string{other, root}, self{}).Dir(spec.ID); err != nil || dir != root+"/db/0" {
		t.Errorf("with a second choice: %s, %v", dir, err)
	}
}

func TestWritingASecretFileDoesNotFollowSymlinks(t *testing.T) {
	root, outside := inShm(t), t.TempDir()
	s, target := New([]string{root}, self{}), filepath.Join(outside, "db", "0", "pw")
	if err := errors.Join(os.MkdirAll(filepath.Dir(target), 0o700), os.WriteFile(target, []byte("mine"), 0o600), os.Symlink(outside, root)); err != nil {
		t.Fatal(err)
	}
	if err := s.Write(t.Context(), spec); err == nil || s.List() != nil || s.Remove(t.Context(), spec.ID) != nil {
		t.Errorf("a link in place of the root: %v, %v", err, s.List())
	}
	file := filepath.Join(root, "db", "0", "pw")
	if err := errors.Join(os.Remove(root), s.Write(t.Context(), spec), os.Remove(file), os.Symlink(target, file), s.Write(t.Context(), spec)); err != nil {
		t.Fatal(err)
	}
	written, _ := os.ReadFile(file)
	if kept, _ := os.ReadFile(target); string(kept) != "mine" || string(written) != "value" {
		t.Errorf("the target has %q, the file %q", kept, written)
	}
}

// A program that reads during a change gets the old or the new value.
func TestFilesAreReplacedAtomically(t *testing.T) {
	root := inShm(t)
	s := New([]string{root}, self{})
	write := func(fill string) error {
		return s.Write(t.Context(), workload.Spec{ID: spec.ID, Secrets: []workload.Secret{{Name: "pw", Value: []byte(strings.Repeat(fill, 1<<16))}}})
	}
	err, done := write("a"), make(chan error, 1)
	go func() {
		for i := range 200 {
			err = errors.Join(err, write("ab"[i%2:][:1]))
		}
		done <- err
	}()
	for len(done) == 0 {
		if got, err := os.ReadFile(root + "/db/0/pw"); err != nil || strings.Count(string(got), string(got[:min(1, len(got))])) != 1<<16 {
			t.Fatalf("read %d bytes: %v", len(got), errors.Join(err, <-done))
		}
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}
