package workloadtest

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// imageUID is the user of the image that Image makes.
const imageUID = 4242

// imageTools are the programs that the suite runs.
const imageTools = "sh cat chmod cp env grep head id ipcmk ls mkdir mknod mv readlink rm setpriv sleep stat stty tee touch tr true tty unshare"

// Image returns the directory of an unpacked image for Harness.Image. It has this machine's shell
// and some of its tools, and files that the suite looks for. The caller must be root.
func Image(t testing.TB, programs ...string) string {
	t.Helper()
	dir := t.TempDir()
	root := filepath.Join(dir, image.RootDir)
	accounts := image.Accounts{
		Passwd: "root:x:0:0::/root:/bin/sh\napp:x:4242:4242::/home/app:/bin/sh\nnobody:x:65534:65534::/nonexistent:/bin/sh\n",
		Group:  "root:x:0:\napp:x:4242:\nstaff:x:50:app\n",
	}
	about, err := json.Marshal(image.Unpacked{Accounts: accounts, Config: image.Config{User: "app"}})
	errs := []error{err, os.WriteFile(filepath.Join(dir, image.AboutFile), about, 0o600)}
	put := func(name string, content []byte, mode os.FileMode) {
		path := filepath.Join(root, name)
		errs = append(errs, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o600), os.Chmod(path, mode))
	}
	for _, name := range append(strings.Fields(imageTools), programs...) {
		path, err := exec.LookPath(name)
		libraries, _ := exec.Command("ldd", path).Output() // fails for a static program
		for i, file := range append([]string{path}, regexp.MustCompile(`/\S+`).FindAllString(string(libraries), -1)...) {
			content, unread := os.ReadFile(file)
			if errs = append(errs, err, unread); i == 0 {
				file = "usr/bin/" + filepath.Base(name)
			}
			put(file, content, 0o755)
		}
	}
	id, _ := os.ReadFile(filepath.Join(root, "usr/bin/id"))
	put("usr/bin/setuid-id", id, os.ModeSetuid|0o755)
	put("etc/passwd", []byte(accounts.Passwd), 0o644)
	put("etc/group", []byte(accounts.Group), 0o644)
	put("run/app/built", nil, 0o644)
	put("srv/seed/first", []byte("from the image"), 0o644)
	errs = append(errs, os.Chown(filepath.Join(root, "srv/seed"), imageUID, 50), os.Chmod(filepath.Join(root, "srv/seed"), 0o750),
		os.Symlink("usr/bin", filepath.Join(root, "bin")), os.Symlink("/srv/seed", filepath.Join(root, "seed")),
		os.Symlink("/srv/seed/first", filepath.Join(root, "etc/localtime")),
		os.Symlink("/run/nowhere/resolv.conf", filepath.Join(root, "etc/resolv.conf")))
	if err := errors.Join(errs...); err != nil {
		t.Fatalf("make an image: %v", err)
	}
	return dir
}
