package client

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestDatabaseBackupIsOrderedBeforeFiles(t *testing.T) {
	saved := map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "nas"}}}
	shared := map[string]intent.Volume{"uploads": {Shared: true, Backup: &intent.Backup{To: "nas"}}}
	for what, web := range map[string]intent.App{
		"after, through a job": {Volumes: saved, After: []string{"migrate"}},
		"a reference":          {Volumes: saved, Run: intent.Run{Env: map[string]string{"DB": "${app.db.sql}"}}},
		"backup.files":         {Volumes: map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "nas", Files: true}}}},
		"a shared volume":      {Volumes: shared},
	} {
		web.Name = "web"
		apps := []intent.App{web, {Name: "migrate", After: []string{"db", "elsewhere"}}, {Name: "db", Volumes: saved}}
		if ranks := backupOrderByApp(apps); ranks["db"] >= ranks["web"] {
			t.Errorf("%s: %v", what, ranks)
		}
		stored := []state.App{{Spec: apps[0], Set: "shop"}, {Spec: apps[1], Set: "shop"}, {Spec: apps[2], Set: "shop"}}
		for dbTaken, want := range map[int64]int{1: 0, 3: 1} {
			if got := backupMismatchWarnings(stored,
				[]api.Backup{{Copy: "db/0", Taken: time.Unix(dbTaken, 0)}, {Copy: "web/0", Taken: time.Unix(2, 0)}}); len(got) != want {
				t.Errorf("%s: warnings %q, want %d", what, got, want)
			}
		}
	}
}

func TestChooseConsistentBackups(t *testing.T) {
	series := func(rank int, times ...int64) (s rankedSeries) {
		for _, at := range times {
			s.backups = append(s.backups, api.Backup{ID: fmt.Sprint(at), Taken: time.Unix(at, 0)})
		}
		return rankedSeries{rank, s.backups}
	}
	for _, c := range []struct {
		list          []rankedSeries
		want, warning string
	}{
		{[]rankedSeries{series(1, 1, 3), series(2, 2, 4)}, "[3 4]", ""},
		{[]rankedSeries{series(1, 1, 9), series(1, 2)}, "[9 2]", ""},
		{[]rankedSeries{series(1, 1, 3, 5), series(2, 2, 4)}, "[3 4]", "--id 5"},
		{[]rankedSeries{series(1, 1, 3), series(2, 9), series(2, 2)}, "[1 9 2]", "--id 3"},
		{[]rankedSeries{series(1, 1, 4), series(2, 2, 6), series(3, 5)}, "[1 2 5]", "--id 4"},
		{[]rankedSeries{series(1, 3, 5), series(2, 2)}, "[3 2]", "files that are not there"},
	} {
		chosen, warnings := chooseConsistentBackups(c.list)
		var ids []string
		for _, b := range chosen {
			ids = append(ids, b.ID)
		}
		if text := strings.Join(warnings, "\n"); fmt.Sprint(ids) != c.want || !strings.Contains(text, c.warning) || (text == "") != (c.warning == "") {
			t.Errorf("%v with %q, want %s with %q", ids, text, c.want, c.warning)
		}
	}
}

func TestRepeatedRestoreSkipsTheSafetyDump(t *testing.T) {
	noon := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	got := repeatRestoreAdvice([]api.RecoverResponse{{Live: true, Taken: noon.Add(-time.Minute)}, {Taken: noon}})
	if !strings.HasSuffix(got, "--at 2027-01-01T12:00:00Z") {
		t.Error(got)
	}
}
