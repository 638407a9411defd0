//go:build linux

package standin_test

import (
	"bytes"
	"flag"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// privateRoot is set to a directory for the test that runs in the private root. That directory has
// ganglion, probe and projects.
const privateRoot = "GANGLION_TEST_PRIVATE_ROOT"

// enterRoot runs its arguments in a root whose changes go to memory. Projects name any path of
// their host, such as /etc/pihole, and must not change the machine's. Only $0, for the data of
// the hosts, and the kernel's file systems are shared.
const enterRoot = `
mount -t tmpfs tmpfs "$0/overlay"; cd "$0/overlay"; mkdir upper work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
mkdir -p "root$0"; mount --bind "$0" "root$0"
mount -t proc proc root/proc; mount -t tmpfs -o mode=755 tmpfs root/run
mount --rbind /sys root/sys; mount --rbind /dev root/dev; mount -t tmpfs tmpfs root/dev/shm
cd root; pivot_root . .; umount -l .; cd /
"$@"; exit # the shell stays process 1, and reaps orphans`

func TestBuildPrograms(t *testing.T) {
	tiertest.Program(t, "cmd/ganglion")
	tiertest.Program(t, "integration/standin/probe")
}

// inPrivateRoot runs the test again in a private root, with a copy of the projects in dir.
func inPrivateRoot(t *testing.T, dir string) {
	tiertest.Slow(t, "needs real hosts")
	if os.Getuid() != 0 {
		t.Skip("needs root: hosts are network namespaces")
	}
	work, err := os.MkdirTemp("/var/tmp", "p")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(work)
	defer rig.RemoveBinary()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	const fill = `chmod 755 .; mkdir overlay; cp -R "$0/." projects; chmod -R u+w projects; install "$1" ganglion; install "$2" probe; install "$3" test`
	if err := tiertest.Run(work, "sh", "-ec", fill, dir, rig.Binary(t), tiertest.Program(t, "integration/standin/probe"), self); err != nil {
		t.Fatal(err)
	}
	args := []string{"--mount", "--pid", "--kill-child", "sh", "-ec", enterRoot, work, filepath.Join(work, "test"), "-test.run=^" + t.Name() + "$"}
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") || f.Name == "test.parallel" || f.Name == "test.v" && f.Value.String() == "true" {
			args = append(args, "-"+f.Name+"="+f.Value.String())
		}
	})
	cmd := exec.CommandContext(t.Context(), "unshare", args...)
	cmd.Env = []string{
		privateRoot + "=" + work, "GANGLION_TEST_BINARY=" + filepath.Join(work, "ganglion"),
		"TMPDIR=" + work, "HOME=/home/tester", "PATH=" + os.Getenv("PATH"),
	}
	var out bytes.Buffer
	cmd.Stdout = io.MultiWriter(t.Output(), &out)
	cmd.Stderr, cmd.SysProcAttr = cmd.Stdout, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), " passed, ") {
		t.Skip("needs the commands ip, nsenter and nft")
	}
}
