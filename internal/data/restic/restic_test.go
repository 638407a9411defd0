//go:build linux

package restic

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var db = BackupSource{"shop", "db/0"}

func quick(t *testing.T) Repository {
	t.Parallel()
	return Repository{Location: restictest.Quick(t), Password: restictest.Password, CacheDir: t.TempDir()}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// source returns a backup of one file, state/file, in a new directory.
func source(t *testing.T, s BackupSource) Backup {
	dir := t.TempDir()
	must(t, os.Mkdir(dir+"/state", 0o700))
	must(t, os.WriteFile(dir+"/state/file", []byte("old"), 0o600))
	return Backup{BackupSource: s, Dir: dir, Paths: []string{"state"}}
}

// byHand is restic as a user runs it.
func byHand(r Repository, args ...string) *exec.Cmd {
	cmd := exec.Command("restic", append([]string{"--no-cache"}, args...)...)
	cmd.Env = []string{"RESTIC_REPOSITORY=" + r.Location, "RESTIC_PASSWORD=" + r.Password}
	for name, value := range r.Env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	return cmd
}

// wrapRestic makes each run of restic begin with a script, in which $restic is the real one. The test cannot be parallel.
func wrapRestic(t *testing.T, script string) {
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/real", []byte(restictest.Prompt(exec.Command("restic").Path)), 0o755))
	must(t, os.WriteFile(dir+"/restic", fmt.Appendf(nil, "#!/bin/sh\nrestic=%s/real\n%s\nexec $restic \"$@\"\n", dir, script), 0o755))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func wantError(t *testing.T, err error, kind Kind, words ...string) {
	t.Helper()
	var e *Error
	if !errors.As(err, &e) || e.Kind != kind || strings.Contains(e.Error(), "\n") {
		t.Fatalf("got %#v, want one line of kind %d", err, kind)
	}
	for _, w := range words {
		if !strings.Contains(e.Error(), w) {
			t.Errorf("%q lacks %q", e, w)
		}
	}
	t.Log(err)
}

func roundTrip(t *testing.T, r Repository) {
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip("needs sqlite3")
	}
	if list, err := r.Snapshots(t.Context()); err != nil || list != nil {
		t.Fatalf("before the first backup: %v, %v", list, err)
	}
	b := source(t, db)
	output(t, exec.Command("sqlite3", b.Dir+"/state/shop.db", "create table t(n); insert into t values (40), (2)"))
	var done int64
	b.Taken, b.UID, b.GID, b.Progress = time.Unix(1e9, 5), 61000, 61001, func(n, _ int64) { done = n }
	s, err := r.Backup(t.Context(), b)
	must(t, err)
	if s.Bytes == 0 || done != s.Bytes || !s.Taken.Equal(b.Taken) {
		t.Errorf("got %+v with progress %d", s, done)
	}
	dir := t.TempDir()
	output(t, byHand(r, "restore", "latest", "--target", dir))
	if got := output(t, exec.Command("sqlite3", dir+"/state/shop.db", "pragma integrity_check; select sum(n) from t")); got != "ok\n42" {
		t.Errorf("the restored database says %q", got)
	}
}

func TestBackupAndRestoreWorkWithALocalRepository(t *testing.T) {
	restictest.Need(t)
	t.Parallel()
	roundTrip(t, Repository{Location: t.TempDir(), Password: "correct horse"})
}

func TestCacheIsUsedOnlyWithFreeSpace(t *testing.T) {
	tiertest.NeedRoot(t, "to mount a tmpfs")
	r := quick(t)
	for size, cached := range map[string]bool{"1m": false, "1g,nr_inodes=500": false, "1g": true} {
		disk := t.TempDir()
		must(t, syscall.Mount("tmpfs", disk, "tmpfs", 0, "size="+size))
		t.Cleanup(func() { must(t, syscall.Unmount(disk, syscall.MNT_DETACH)) })
		r.CacheDir = filepath.Join(disk, "cache")
		_, err := r.Backup(t.Context(), source(t, db))
		must(t, err)
		if _, err := os.Stat(r.CacheDir); (err == nil) != cached {
			t.Errorf("the cache on a disk of %s: %v", size, err)
		}
	}
}

func TestRoundTripOnS3(t *testing.T) {
	t.Parallel()
	s3 := restictest.S3(t)
	r := Repository{Location: s3.Location, Env: s3.Env, Password: "correct horse", CacheDir: t.TempDir()}
	roundTrip(t, r)
	r.Env["AWS_SECRET_ACCESS_KEY"] = "another secret"
	_, err := r.Snapshots(t.Context())
	wantError(t, err, KindDenied)
}

func TestConcurrentInitsLeaveOneKey(t *testing.T) {
	restictest.Need(t)
	t.Parallel()
	r := Repository{Location: t.TempDir(), Password: "correct horse"}
	var errs [2]error
	var both sync.WaitGroup
	for i := range errs {
		both.Go(func() { errs[i] = r.Init(t.Context()) })
	}
	both.Wait()
	must(t, errors.Join(errs[:]...))
	if keys, _ := os.ReadDir(r.Location + "/keys"); len(keys) != 1 {
		t.Errorf("keys: %v", keys)
	}
}

// The rival key has the same password and another master key, like the key of a second init.
func TestFirstBackupFailsIfTwoHostsInitializedTheRepository(t *testing.T) {
	r := quick(t)
	must(t, os.CopyFS(r.Location+"/keys", os.DirFS("testdata/rival")))
	_, err := r.Backup(t.Context(), source(t, db))
	wantError(t, err, KindDamaged, "two hosts")
}

func TestRetentionGroupsSnapshotsByCopy(t *testing.T) {
	r := quick(t)
	foreign := source(t, db)
	output(t, byHand(r, "backup", "--host=shop/db/0", "--time=2000-01-01 00:00:00", foreign.Dir))
	var made []Snapshot
	for i, s := range []BackupSource{db, {"-a, b", "db/0"}, {"shop", "db/1"}, db} {
		b := source(t, s) // each from another directory
		b.Taken, b.UID, b.GID = time.Unix(1e9+int64(i), 5), 7, 8
		snap, err := r.Backup(t.Context(), b)
		must(t, err)
		made = append(made, snap)
	}
	if got := output(t, byHand(r, "cat", "snapshot", made[3].ID)); !strings.Contains(got, `"parent": "`+made[0].ID) {
		t.Errorf("the parent is not %s: %s", made[0].ID, got)
	}
	must(t, r.Forget(t.Context(), made[:1]))
	must(t, r.Prune(t.Context()))
	list, err := r.Snapshots(t.Context())
	must(t, err)
	if !slices.EqualFunc(list, made[1:], func(a, b Snapshot) bool { a.Bytes = b.Bytes; return a == b }) {
		t.Errorf("got %v, want %v", list, made[1:])
	}
	if files, _ := os.ReadDir(r.Location + "/snapshots"); len(files) != 4 {
		t.Errorf("%d snapshots are left, want ours and the user's own", len(files))
	}
}

func TestChangeWithTheSameSizeAndTimeIsSaved(t *testing.T) {
	r, b := quick(t), source(t, db)
	b.Paths = append(b.Paths, "--dry-run")
	must(t, os.Mkdir(b.Dir+"/--dry-run", 0o700))
	var s Snapshot
	for _, content := range []string{"one", "two"} {
		must(t, os.WriteFile(b.Dir+"/state/file", []byte(content), 0o600))
		must(t, os.Chtimes(b.Dir+"/state/file", time.Unix(1e9, 0), time.Unix(1e9, 0)))
		var err error
		s, err = r.Backup(t.Context(), b)
		must(t, err)
	}
	dir := t.TempDir()
	must(t, r.Restore(t.Context(), s.ID, dir, nil))
	if got, _ := os.ReadFile(dir + "/state/file"); string(got) != "two" {
		t.Errorf("restored %q", got)
	}
	wantError(t, r.Restore(t.Context(), "00000000", dir, nil), KindOther, "00000000")
}

func TestBackupsGoOnAfterTheRepositoryIsRepaired(t *testing.T) {
	r, b := quick(t), source(t, db)
	_, err := r.Backup(t.Context(), b)
	must(t, err)
	packs, _ := filepath.Glob(filepath.Join(r.Location, "data", "*", "*"))
	sound := map[string][]byte{}
	for _, pack := range packs {
		sound[pack], err = os.ReadFile(pack)
		must(t, errors.Join(err, os.Chmod(pack, 0o600), os.WriteFile(pack, make([]byte, len(sound[pack])), 0o600)))
	}

	r.CacheDir = t.TempDir() // as on a host that has not seen the first backup
	_, err = r.Backup(t.Context(), b)
	wantError(t, err, KindDamaged, "the previous backup")

	for pack, content := range sound {
		must(t, os.WriteFile(pack, content, 0o600))
	}
	_, err = r.Backup(t.Context(), b)
	must(t, err)
}

func TestCorruptRepositoryFailsItsCheckAndARestore(t *testing.T) {
	r, b := quick(t), source(t, db)
	s, err := r.Backup(t.Context(), b)
	must(t, err)
	must(t, r.Check(t.Context(), 1, 1))
	// The smaller pack has the file. The larger one has the trees.
	packs, _ := filepath.Glob(r.Location + "/data/*/*")
	size := func(path string) int { content, _ := os.ReadFile(path); return len(content) }
	pack := slices.MinFunc(packs, func(a, b string) int { return size(a) - size(b) })
	content, _ := os.ReadFile(pack)
	content[20]++
	must(t, errors.Join(os.Chmod(pack, 0o600), os.WriteFile(pack, content, 0o600)))
	wantError(t, r.Check(t.Context(), 1, 1), KindDamaged)
	wantError(t, r.Restore(t.Context(), s.ID, t.TempDir(), nil), KindDamaged)
}

func TestIncompleteBackupLeavesNoSnapshot(t *testing.T) {
	r, b := quick(t), source(t, db)
	// Not even root can read a path that is longer than PATH_MAX.
	root, err := os.OpenRoot(b.Dir + "/state")
	must(t, err)
	defer root.Close()
	must(t, root.MkdirAll(strings.Repeat(strings.Repeat("x", 250)+"/", 17), 0o700))
	_, err = r.Backup(t.Context(), b)
	wantError(t, err, KindOther, "cannot read a file")
	if list, err := r.Snapshots(t.Context()); err != nil || list != nil {
		t.Errorf("got %v, %v", list, err)
	}
}

func TestSnapshotSavedBeforeTheInterruptIsDropped(t *testing.T) {
	r := quick(t)
	good, err := r.Backup(t.Context(), source(t, db))
	must(t, err)
	bad, err := r.Backup(t.Context(), source(t, db))
	must(t, err)
	r.forgetIncompleteSnapshot(t.Context(), bad, nil, &Error{})
	if list, err := r.Snapshots(t.Context()); err != nil || len(list) != 1 || list[0].ID != good.ID {
		t.Errorf("got %v, %v, want only %s", list, err, good.ID)
	}
}

func TestWrongPasswordIsNamedInTheError(t *testing.T) {
	r := quick(t)
	r.Password = "not the password"
	_, err := r.Backup(t.Context(), source(t, db))
	wantError(t, err, KindPassword, "back up db/0 to "+r.Location+": the password is wrong; ")
}

func TestUnreachableStorageIsReported(t *testing.T) {
	r := quick(t)
	address := restictest.Refusing(t)
	r.Location = "rest:http://ann:hunter2@" + address + "/"
	_, err := r.Backup(t.Context(), source(t, db))
	wantError(t, err, KindUnreachable, address, "connection refused")
	if strings.Contains(err.Error(), "hunter2") {
		t.Error("the error has the password")
	}
	r.Location = t.TempDir() + "/unmounted"
	_, err = r.Backup(t.Context(), source(t, db))
	wantError(t, err, KindUnreachable, "mount")
}

func locks(r Repository) []string {
	found, _ := filepath.Glob(r.Location + "/locks/" + strings.Repeat("?", 64))
	return found
}

func TestRestoreIgnoresAnExclusiveLock(t *testing.T) {
	r := quick(t)
	s, err := r.Backup(t.Context(), source(t, db))
	must(t, err)
	// A check locks the repository, and then waits for ever to read an index that is a pipe.
	pipe := r.Location + "/index/" + strings.Repeat("0", 64)
	must(t, unix.Mkfifo(pipe, 0o600))
	holder := byHand(r, "check")
	must(t, holder.Start())
	defer func() { holder.Process.Kill(); holder.Wait() }()
	waittest.For(t, "the check to open the pipe", func() error {
		f, err := os.OpenFile(pipe, os.O_WRONLY|unix.O_NONBLOCK, 0)
		t.Cleanup(func() { f.Close() })
		return err
	})
	must(t, os.Remove(pipe))
	dir := t.TempDir()
	must(t, r.Restore(t.Context(), s.ID, dir, nil))
	if got, _ := os.ReadFile(dir + "/state/file"); string(got) != "old" || len(locks(r)) != 1 {
		t.Errorf("restored %q beside the locks %v", got, locks(r))
	}
}

func TestRunsAtLowPriorityAndDropsItsLockOnCancel(t *testing.T) {
	r, b := quick(t), source(t, db)
	must(t, os.Truncate(b.Dir+"/state/file", 1<<40)) // a hole, which takes restic minutes
	ctx, cancel := context.WithCancel(t.Context())
	working, result := make(chan struct{}), make(chan error, 1)
	started := sync.OnceFunc(func() { close(working) })
	b.Progress = func(done, _ int64) {
		if done > 0 {
			started()
		}
	}
	go func() { _, err := r.Backup(ctx, b); result <- err }()
	select {
	case <-working:
	case err := <-result:
		t.Fatal(err)
	}
	if locks(r) == nil {
		t.Error("the backup has no lock")
	}
	seen := 0
	threads, _ := filepath.Glob("/proc/[0-9]*/task/*")
	for _, thread := range threads {
		var pid, tid int
		if cwd, _ := os.Readlink(thread + "/cwd"); cwd == b.Dir {
			seen++
			fmt.Sscanf(thread, "/proc/%d/task/%d", &pid, &tid)
			nice, err := unix.Getpriority(unix.PRIO_PROCESS, tid)
			io, _, errno := unix.Syscall(unix.SYS_IOPRIO_GET, 1, uintptr(tid), 0)
			if err == nil && errno == 0 && (20-nice != 19 || io>>13 != 3) {
				t.Errorf("%s has nice %d and I/O class %d", thread, 20-nice, io>>13)
			}
			if args, _ := os.ReadFile(thread + "/cmdline"); strings.Contains(string(args), r.Password) || strings.Contains(string(args), r.Location) {
				t.Errorf("arguments: %q", args)
			}
		}
	}
	cancel()
	if err := <-result; !errors.Is(err, context.Canceled) || seen == 0 || locks(r) != nil {
		t.Errorf("got %v; %d threads; locks %v", err, seen, locks(r))
	}
}
