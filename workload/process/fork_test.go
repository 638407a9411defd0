//go:build linux

package process

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// A copy cannot tell whether a script or syscall.ForkExec has started it.
func TestBothForksAreAlike(t *testing.T) {
	const describe = `grep -E '^(Umask|[UG]id|Groups|Sig(Blk|Ign)|Cap|NoNewPrivs)' /proc/self/status; cat /proc/self/cgroup; ls /proc/self/fd; pwd
		readlink /proc/self/fd/0; test "$(cut -d' ' -f6 /proc/$$/stat)" = $$ && echo leads its session`
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	defer unix.Setrlimit(unix.RLIMIT_NOFILE, &files)
	users := []string{""}
	if os.Geteuid() == 0 {
		users = append(users, "root", "nobody")
	}
	for _, user := range users {
		d, s, before := fresh(t, Config{}), shell(1, describe), ""
		s.User = user
		var seen [2]string
		for i, soft := range []uint64{files.Max, files.Max - 1} { // see scriptable
			if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: soft, Max: files.Max}); err != nil {
				t.Fatal(err)
			}
			if e := exitFrom(t, start(t, d, s, i+1)); e.Code != 0 {
				t.Fatalf("exit %+v", e)
			}
			all := printed(t, d, s.ID)
			seen[i], before = strings.TrimSpace(strings.TrimPrefix(all, before)), all
		}
		if seen[0] != seen[1] || !strings.Contains(seen[0], "Uid:") {
			t.Errorf("user %q, by a script:\n%s\nby ForkExec:\n%s", user, seen[0], seen[1])
		}
	}
}

// Go raises its own limit of open files. Copies get the limit that the agent was started with.
func TestCopiesGetTheOriginalLimit(t *testing.T) {
	const limit, inner = "777", "GANGLION_TEST_LIMITED"
	if os.Getenv(inner) == "" {
		cmd := exec.Command("sh", "-c", `ulimit -Sn `+limit+` && exec "$@"`, "sh", ownKeeper(t)[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), inner+"=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	d, s := fresh(t, Config{}), shell(1, "ulimit -Sn")
	exitFrom(t, start(t, d, s, 1))
	if got := strings.TrimSpace(printed(t, d, s.ID)); got != limit {
		t.Errorf("the copy may open %s files, want %s", got, limit)
	}
}
