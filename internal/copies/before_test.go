package copies

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestPreStartCommandsAreChained(t *testing.T) {
	pkg := t.TempDir()
	if err := os.Symlink("/bin/echo", filepath.Join(pkg, "say")); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		before, main []string
		want         string
		code         int
	}{
		{[]string{"./say", "$A", "a;b", "*", "4", "5", "6", "7", "8", "9", "ten"}, []string{"./say", "'"}, "$A a;b * 4 5 6 7 8 9 ten\n'\n", 0},
		{[]string{"true"}, []string{"env"}, "PATH=/usr/bin:/bin\n", 0},
		{[]string{"sh", "-c", "exit 3"}, []string{"echo", "started"}, "", 3},
	} {
		argv := chainCommands(c.before, c.main, pkg, nil)
		if got := workload.ProgramsOf(argv); len(got) != 2 || filepath.Base(got[0]) != filepath.Base(c.before[0]) || filepath.Base(got[1]) != filepath.Base(c.main[0]) {
			t.Errorf("%q, then %q: the programs are %q", c.before, c.main, got)
		}
		cmd := exec.Command(argv[0], argv[1:]...)
		cmd.Env = []string{"PATH=/usr/bin:/bin"}
		if out, _ := cmd.Output(); string(out) != c.want || cmd.ProcessState.ExitCode() != c.code {
			t.Errorf("%q, then %q: %q and exit %d", c.before, c.main, out, cmd.ProcessState.ExitCode())
		}
	}
}
