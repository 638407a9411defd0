//go:build linux

package nspawn

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Each copy of app records its version and the schema that it finds at its start.
const releaseFile = `
app "migrate" {
  once = true
  run {
    user    = "root"
    command = ["sh", "-ec", "%[2]s; echo %[1]d >/srv/schema"]
  }
  restart { limit = 0 }
}
app "app" {
  after         = ["migrate"]
  after_timeout = "%[3]s"
  run {
    user    = "root"
    command = ["sh", "-c", "echo %[1]d:$(cat /srv/schema) >>/srv/starts; exec sleep 1000"]
  }
  update {
    healthy_for = "1s"
    deadline    = "1h"
  }
}`

func TestAppUpdateWaitsForItsMigrationJobToSucceed(t *testing.T) {
	t.Parallel()
	a := startMesh(t)
	apply := func(version int, migration, afterTimeout string) error {
		_, err := a.try("ganglion", "apply", a.file(fmt.Sprintf(releaseFile, version, migration, afterTimeout)))
		return err
	}
	first := ""
	for _, version := range []int{1, 2} {
		if err := apply(version, "sleep 3", "1s"); err != nil {
			t.Fatal(err)
		}
		st, _ := a.status("app")
		first = cmp.Or(first, st.Version)
	}
	err := apply(3, "sleep 1; false", "30m")
	if err == nil || !strings.Contains(err.Error(), "migrate has failed") || !strings.Contains(err.Error(), "held until it succeeds: app") {
		t.Errorf("apply with a failing migration: %v", err)
	}
	a.must("ganglion", "rollback", "app")
	a.must("ganglion", "rollback", "app", "--to", first)
	if got := strings.Fields(a.must("uniq", "/srv/starts")); !slices.Equal(got, []string{"1:1", "2:2", "1:2"}) {
		t.Errorf("version:schema at each start: %v", got)
	}
}
