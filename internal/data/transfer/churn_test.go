//go:build linux

package transfer

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// names are few, so that files often meet, replace each other and change their type.
var names = []string{"a", "b", "c", "a/a", "a/b", "b/a", "b/b/a", "c/a"}

// churn applies one typical file operation to a tree, and ignores failures.
func churn(dir string, op, x, y int, n int64) {
	a, b := filepath.Join(dir, names[x%len(names)]), filepath.Join(dir, names[y%len(names)])
	data := noise(int(n%200_000), uint64(n))
	edit := func(f func(*os.File)) {
		if file, err := os.OpenFile(a, os.O_RDWR|unix.O_NOFOLLOW, 0); err == nil {
			f(file)
			file.Close()
		}
	}
	switch op % 13 {
	case 0, 1:
		_ = os.WriteFile(a, data, 0o640)
	case 2:
		edit(func(f *os.File) { info, _ := f.Stat(); _, _ = f.WriteAt(data[:len(data)/3], info.Size()) })
	case 3:
		edit(func(f *os.File) { _, _ = f.WriteAt(data[:len(data)/100], n%150_000) })
	case 4:
		edit(func(f *os.File) { _ = f.Truncate(n % 250_000) })
	case 5:
		_ = os.RemoveAll(a)
	case 6:
		_ = os.Rename(a, b)
	case 7:
		_ = os.Link(a, b)
	case 8:
		_ = os.Symlink(names[y%len(names)], a)
	case 9:
		_ = os.MkdirAll(a, 0o750)
	case 10:
		edit(func(f *os.File) { _ = f.Chmod(os.FileMode(0o400 + n%0o400)) })
	case 11: // a new version takes the place of the old one
		if os.WriteFile(filepath.Join(dir, ".new"), data, 0o600) == nil {
			_ = os.Rename(filepath.Join(dir, ".new"), a)
		}
	case 12:
		edit(func(f *os.File) {
			_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, n%100_000, n%100_000+1)
		})
	}
}

// Whatever is done to a tree, also while a pass reads it, and wherever connections break:
// a pass while nobody writes is exact.
func TestRandomChangesConvergeToTheSameTree(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		r := newRig(t)
		inner := r.cfg.Client.Transport
		ints := rapid.IntRange(0, 1<<20)
		step := func() {
			churn(r.from, ints.Draw(rt, "op"), ints.Draw(rt, "x"), ints.Draw(rt, "y"), int64(ints.Draw(rt, "n")))
		}
		for range rapid.IntRange(1, 6).Draw(rt, "passes") {
			for range rapid.IntRange(0, 12).Draw(rt, "steps") {
				step()
			}
			left := int64(rapid.SampledFrom([]int{1 << 30, 1 << 30, 100, 5_000, 300_000}).Draw(rt, "left"))
			r.Receiver.cfg.Client = &http.Client{Transport: transport(func(q *http.Request) (*http.Response, error) {
				if ints.Draw(rt, "meanwhile")%2 == 0 {
					step()
				}
				resp, err := inner.RoundTrip(q)
				if err == nil {
					resp.Body = cut{resp.Body, &left}
				}
				return resp, err
			})}
			if _, err := r.SyncOnce(context.Background()); err != nil && left > 0 {
				rt.Fatal(err)
			}
			if ints.Draw(rt, "restart")%4 == 0 {
				must(t, r.Close())
				r.open(t)
			}
		}
		r.Receiver.cfg.Client = r.cfg.Client
		r.pass(t)
		must(t, r.Close())
		if t.Failed() {
			rt.Fatal("the trees differ")
		}
	})
}

// A program that writes all the time keeps no pass from ending.
func TestSyncPassFinishesWhileTheSourceIsConstantlyWritten(t *testing.T) {
	r := newRig(t)
	ctx, stop := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	defer writing.Wait()
	defer stop()
	for _, seed := range tiertest.Seeds(t, 2) {
		writing.Go(func() {
			rng := rand.New(rand.NewPCG(seed, 1))
			for ctx.Err() == nil {
				churn(r.from, rng.Int(), rng.Int(), rng.Int(), rng.Int64N(1<<20))
				runtime.Gosched()
			}
		})
	}
	for range 20 {
		if _, err := r.SyncOnce(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	stop()
	writing.Wait()
	r.pass(t)
}

// A listing succeeds while a link and a file keep changing places.
func TestSyncSucceedsWhileASymlinkAndAFileSwapNames(t *testing.T) {
	r := newRig(t)
	link, file := filepath.Join(r.from, "a"), filepath.Join(r.from, "b")
	must(t, os.Symlink("c", link), os.WriteFile(file, nil, 0o600))
	ctx, stop := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	defer writing.Wait()
	defer stop()
	writing.Go(func() {
		for ctx.Err() == nil {
			_ = unix.Renameat2(unix.AT_FDCWD, link, unix.AT_FDCWD, file, unix.RENAME_EXCHANGE)
			runtime.Gosched()
		}
	})
	for range 20 {
		if _, err := r.SyncOnce(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	stop()
	writing.Wait()
	r.pass(t)
}

const (
	childURL = "TRANSFER_TEST_URL"
	childDir = "TRANSFER_TEST_DIR"
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(childDir); dir != "" {
		if err := child(dir, os.Getenv(childURL)); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// child pulls a tree and prints a line before each read of a response.
func child(dir, url string) error {
	client := &http.Client{Transport: transport(func(q *http.Request) (*http.Response, error) {
		resp, err := http.DefaultTransport.RoundTrip(q)
		if err == nil {
			resp.Body = loud{resp.Body}
		}
		return resp, err
	})}
	r, err := Open(Config{Dir: dir, Client: client, URL: url, Reserve: 1})
	if err != nil {
		return err
	}
	_, err = r.SyncOnce(context.Background())
	return err
}

type loud struct {
	body interface {
		Read([]byte) (int, error)
		Close() error
	}
}

func (l loud) Close() error { return l.body.Close() }

func (l loud) Read(b []byte) (int, error) {
	fmt.Println("read")
	return l.body.Read(b[:min(len(b), 8<<10)])
}

// A Receiver that is killed at any moment leaves nothing that the next one trusts wrongly.
func TestTransferResumesAfterAKillAtAnyMoment(t *testing.T) {
	r := newRig(t)
	must(t, r.Close())
	srv := r.cfg.URL
	rng := rand.New(rand.NewPCG(7, 7))
	for round := range 30 {
		for range 10 {
			churn(r.from, rng.Int(), rng.Int(), rng.Int(), rng.Int64N(1<<20))
		}
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), childDir+"="+r.cfg.Dir, childURL+"="+srv)
		cmd.Stderr = os.Stderr
		out, err := cmd.StdoutPipe()
		must(t, err, cmd.Start())
		lines := bufio.NewScanner(out)
		for n := rng.IntN(40); n > 0 && lines.Scan(); n-- {
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if round%5 == 4 {
			r.open(t)
			r.pass(t)
			must(t, r.Close())
		}
	}
}

// Neither many files nor a large one take memory.
func TestTransferOfManyFilesUsesBoundedMemory(t *testing.T) {
	if grown := manyFiles(t, 20_000, 2); grown > 32<<20 {
		t.Errorf("the heap grew by %d MB", grown>>20)
	}
}

func BenchmarkManyFiles(b *testing.B) {
	for b.Loop() {
		b.ReportMetric(float64(manyFiles(b, 200_000, 3)>>20), "MB-heap")
	}
}

// manyFiles copies a tree of small files and a sparse one of 10 GB. It returns by how much
// the heap has grown.
func manyFiles(t testing.TB, files, passes int) int64 {
	tiertest.Slow(t, "measures memory, which the race detector changes")
	r := newRig(t)
	const dirs = 10
	var making sync.WaitGroup
	for dir := range dirs {
		making.Go(func() {
			name := r.path(strconv.Itoa(dir))
			err := os.Mkdir(name, 0o755)
			for i := 0; i < files/dirs && err == nil; i++ {
				err = os.WriteFile(filepath.Join(name, fmt.Sprintf("a-file-with-some-name-%d", i)), []byte(strconv.Itoa(i)), 0o644)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	making.Wait()
	must(t, os.WriteFile(r.path("sparse"), []byte("x"), 0o644), os.Truncate(r.path("sparse"), 10<<30))
	runtime.GC()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range passes {
		begun := time.Now()
		res, err := r.SyncOnce(context.Background())
		must(t, err)
		t.Logf("%d files: %v, %d bytes", files, time.Since(begun), res.Received)
	}
	runtime.ReadMemStats(&after)
	same(t, r.from, r.to)
	return int64(after.HeapSys) - int64(before.HeapSys)
}
