//go:build linux

// Package restictest gives tests the real restic and a real S3 server on loopback.
package restictest

import (
	"crypto/rand"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// Need skips the test in the quick tier, and where restic is not installed.
func Need(t testing.TB) {
	t.Helper()
	tiertest.Slow(t, "runs restic")
	if _, err := exec.LookPath("restic"); err != nil {
		t.Skip("needs restic: make deps installs it")
	}
}

//go:embed testdata/quick
var quick embed.FS

// Password opens the repositories of Quick.
const Password = "quick password"

// Quick returns the directory of a new, empty repository. Its key has cheap parameters of
// scrypt, which saves half a second in each run of restic. All these repositories have the same id,
// so two of them must not share a cache. Quick calls Need.
func Quick(t testing.TB) string {
	t.Helper()
	Need(t)
	dir := t.TempDir()
	files, err := fs.Sub(quick, "testdata/quick")
	if err == nil {
		err = os.CopyFS(dir, files)
	}
	for _, sub := range []string{"data", "index", "locks", "snapshots"} {
		err = errors.Join(err, os.Mkdir(filepath.Join(dir, sub), 0o700))
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// Server is an S3 server.
type Server struct {
	Location string            // of a restic repository in a bucket that does not exist yet
	Env      map[string]string // the credentials
}

// S3 starts MinIO until the test ends. It skips the test where restic or MinIO is not installed.
func S3(t testing.TB) Server {
	t.Helper()
	Need(t)
	program, err := exec.LookPath("minio")
	if err != nil {
		if program, err = exec.LookPath(filepath.Join(tiertest.Root(t), "bin", "minio", "bin", "minio")); err != nil {
			t.Skip("needs minio: make deps installs it where micromamba is")
		}
	}
	user, password, dir := rand.Text()[:16], rand.Text(), t.TempDir()
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	address := Refusing(t)
	cmd := exec.Command(program, "server", "--quiet", "--address", address, filepath.Join(dir, "data"))
	cmd.Env = []string{"HOME=" + dir, "MINIO_ROOT_USER=" + user, "MINIO_ROOT_PASSWORD=" + password,
		"MINIO_BROWSER=off", "MINIO_UPDATE=off", "MINIO_CALLHOME_ENABLE=off", "MINIO_CI_CD=on"}
	cmd.Stdout, cmd.Stderr = log, log
	started, ended := make(chan error), make(chan struct{})
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	go func() {
		runtime.LockOSThread() // Pdeathsig follows the thread
		defer close(ended)
		started <- cmd.Start()
		_ = cmd.Wait() // the server ends by a kill
	}()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-ended
	})
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	waittest.For(t, "minio to serve", func() error {
		select {
		case <-ended:
			said, _ := os.ReadFile(log.Name())
			t.Fatalf("minio has ended: %s", said)
		default:
		}
		resp, err := client.Get("http://" + address + "/minio/health/cluster")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("health: %s", resp.Status)
		}
		return nil
	})
	return Server{"s3:http://" + address + "/backups", map[string]string{"AWS_ACCESS_KEY_ID": user, "AWS_SECRET_ACCESS_KEY": password}}
}

// Refusing returns an address on loopback that refuses connections. A socket holds the port until the
// test ends, so that the kernel gives it to nobody else. A server can still listen on it.
func Refusing(t testing.TB) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	err = errors.Join(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}),
		syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
	name, nameErr := syscall.Getsockname(fd)
	if err := errors.Join(err, nameErr); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", name.(*syscall.SockaddrInet4).Port)
}
