//go:build linux

package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestNextAgentKeepsItsCgroups: a group that hands a controller down takes no process, and the base
// is such a group once a driver has enabled its limits.
func TestNextAgentKeepsItsCgroups(t *testing.T) {
	first := fresh(t, Config{})
	if first.cg.v2 == "" {
		t.Skip("needs a cgroup v2 in which groups can be made")
	}
	const control = "cgroup.subtree_control"
	if parent := filepath.Dir(first.cg.v2); !first.cg.v2memory { // memory belongs to version 1 here
		before, _ := os.ReadFile(filepath.Join(parent, control))
		if err := set(parent, control, "+hugetlb"); err != nil {
			t.Skipf("needs a controller of cgroup v2: %v", err)
		}
		if !strings.Contains(string(before), "hugetlb") {
			defer set(parent, control, "-hugetlb")
		}
		if err := set(first.cg.v2, control, "+hugetlb"); err != nil {
			t.Fatal(err)
		}
		defer set(first.cg.v2, control, "-hugetlb")
	}
	if next := findCgroups(filepath.Base(first.cg.v2), first.log); next.v2 != first.cg.v2 {
		t.Errorf("the next driver has the base %q, want %q", next.v2, first.cg.v2)
	}
}
