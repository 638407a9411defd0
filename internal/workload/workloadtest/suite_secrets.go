package workloadtest

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// testSecrets: a copy, a singleton and their checks read their secrets from files and variables,
// also after the agent was replaced. No other app reads the files, and no record holds a value.
func testSecrets(t *testing.T, b *bench) {
	users := []string{""}
	if os.Geteuid() == 0 {
		users = append(users, "nobody")
	}
	for _, user := range users {
		script := `test "$PASSWORD" = "$(cat "$DIR/password")" && grep -q 'core file size *[01] *[01] ' /proc/$$/limits && cp "$DIR/key" "$STATE_DIR/seen"`
		for _, s := range b.kinds(script, func(s *workload.Spec) { s.User, s.Settings.NoCore = user, true }) {
			b.checkSecrets(s)
		}
	}
}

func (b *bench) checkSecrets(s workload.Spec) {
	t, files := b.t, b.d.(workload.SecretsDriver).SecretFiles()
	dir, err := files.Dir(s.ID)
	if err != nil {
		t.Fatal(err)
	}
	password := rand.Text() + ` "$x" \n`
	s.Env = map[string]string{"DIR": dir}
	s.Secrets = []workload.Secret{{Name: "key", Value: []byte("first")}, {Name: "password", Env: "PASSWORD", Value: []byte(password)}}
	if err := files.Write(b.ctx(), s); err != nil {
		t.Fatal(err)
	}
	b.start(s, 1)
	check := func(script string) { t.Helper(); b.eventually(s, []string{"/bin/sh", "-c", script}) }
	check(`test "$(cat "$STATE_DIR/seen")" = first && rm -f "$STATE_DIR/seen"`)
	check(`test -n "$PASSWORD" && test "$PASSWORD" = "$(cat "$DIR/password")" && test "$(stat -c '%a %u' "$DIR/key")" = "400 $(id -u)" && test "$(stat -f -c %T "$DIR")" = tmpfs`)
	if os.Geteuid() == 0 {
		b.refusesOtherApp(filepath.Join(dir, "key"))
	}
	notRecorded(b.t, b.DataDir(b.d), password[:26])

	b.d = b.Restart(t, b.d)
	files = b.d.(workload.SecretsDriver).SecretFiles()
	found, err := b.d.Adopt(b.ctx())
	if err != nil || len(found) != 1 || !slices.Equal(files.List(), []workload.CopyID{s.ID}) {
		t.Fatalf("%s: adopted %d copies, with the secrets of %v: %v", s.ID, len(found), files.List(), err)
	}
	s.Secrets = []workload.Secret{{Name: "key", Value: []byte("second")}}
	if err := files.Write(b.ctx(), s); err != nil {
		t.Fatal(err)
	}
	check(`test "$(cat "$DIR/key") $(ls -A "$DIR")" = "second key"`)
	b.stop(found[0], 0)
	if err := errors.Join(files.Remove(b.ctx(), s.ID), b.d.Purge(b.ctx(), s.ID)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(filepath.Dir(dir)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%s: %s is there after the removal: %v", s.ID, filepath.Dir(dir), err)
	}
}

func (b *bench) refusesOtherApp(file string) {
	other := b.spec("other", 1, b.p.Sleep)
	h := b.start(other, 1)
	out, err := b.d.Exec(b.ctx(), other, []string{"/bin/sh", "-c", "LC_ALL=C cat " + file})
	if err == nil || !bytes.Contains(out, []byte("Permission denied")) && (b.Image == "" || !bytes.Contains(out, []byte("No such file"))) {
		b.t.Errorf("another app reads %s: %q, %v", file, out, err)
	}
	b.stop(h, 0)
}

// notRecorded searches the driver's data directory for a value.
func notRecorded(t *testing.T, dir, value string) {
	read := 0
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			content, _ := os.ReadFile(path)
			if read++; bytes.Contains(content, []byte(value)) {
				t.Errorf("%s holds a secret", path)
			}
		}
		return nil
	})
	if read == 0 {
		t.Errorf("found no records to search in %s", dir)
	}
}
