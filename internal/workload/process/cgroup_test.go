//go:build linux

package process

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestRestartedAgentReusesItsBaseCgroup: a group that hands a controller down takes no process, and the base
// is such a group once a driver has enabled its limits.
func TestRestartedAgentReusesItsBaseCgroup(t *testing.T) {
	first := fresh(t, Config{})
	if first.cg.v2 == "" {
		t.Skip("needs a cgroup v2 in which groups can be made")
	}
	const control = "cgroup.subtree_control"
	if parent := filepath.Dir(first.cg.v2); !first.cg.v2memory { // memory belongs to version 1 here
		before, _ := os.ReadFile(filepath.Join(parent, control))
		if err := writeCgroupFile(parent, control, "+hugetlb"); err != nil {
			t.Skipf("needs a controller of cgroup v2: %v", err)
		}
		if !strings.Contains(string(before), "hugetlb") {
			defer writeCgroupFile(parent, control, "-hugetlb")
		}
		if err := writeCgroupFile(first.cg.v2, control, "+hugetlb"); err != nil {
			t.Fatal(err)
		}
		defer writeCgroupFile(first.cg.v2, control, "-hugetlb")
	}
	if next := findCgroups(filepath.Base(first.cg.v2), first.log); next.v2 != first.cg.v2 {
		t.Errorf("the next driver has the base %q, want %q", next.v2, first.cg.v2)
	}
}

// TestCPUControllerIsNotEnabledInACgroupThatHasProcesses: cpu would make such a group threaded, and no copy could
// start below it.
func TestCPUControllerIsNotEnabledInACgroupThatHasProcesses(t *testing.T) {
	for procs, want := range map[string]bool{"": true, "7\n": false} {
		unit := t.TempDir()
		c := cgroups{v2: filepath.Join(unit, "base")}
		err := errors.Join(os.Mkdir(c.v2, 0o700),
			os.WriteFile(filepath.Join(c.v2, "cgroup.subtree_control"), nil, 0o600),
			os.WriteFile(filepath.Join(unit, "cgroup.subtree_control"), nil, 0o600),
			os.WriteFile(filepath.Join(unit, "cgroup.type"), []byte("domain\n"), 0o600),
			os.WriteFile(filepath.Join(unit, "cgroup.procs"), []byte(procs), 0o600))
		if c.enableV2Controllers(); err != nil || c.v2cpu != want {
			t.Errorf("processes %q: cpu is enabled: %v, want %v (%v)", procs, c.v2cpu, want, err)
		}
	}
}
