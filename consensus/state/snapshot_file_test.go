package state

import (
	"bytes"
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// The first release reads files of snapshot save strictly: they have the fields that it
// knows, and no others.
func TestSnapshotFileHasExactlyTheFieldsThatTheFirstReleaseReads(t *testing.T) {
	for _, c := range []struct {
		of     any
		fields string
	}{
		{snapshotFileBody{}, "by hosts saved_unix seen state voters"},
		{savedHostObservation{}, "copies host seen"},
		{savedCopyObservation{}, "copy seen"},
		{Observations{}, "CalmFor Freeze GateShut Hosts Leader Leases Moved Now Repaid Settled Staged Timers Waited"},
		{
			HostObs{},
			"Alive Asking Boot CPU CanUser Copies DownFor Hung Labels Left Memory PortMax PortMin Ports ReportAge Reported Slice Stages Suspect Wants WellFor",
		},
		{
			CopyObs{},
			"Age BestReady Done Failed Generation LapsedAfter LapsedWhy Pid Ready ReadyFor Restarts Since Smoke SmokeEnd SmokeWhy State UnreadyFor Version Why",
		},
	} {
		data, err := backupCodec.enc.Marshal(c.of)
		got := map[string]any{}
		if err == nil {
			err = backupCodec.dec.Unmarshal(data, &got)
		}
		if names := strings.Join(slices.Sorted(maps.Keys(got)), " "); err != nil || names != c.fields {
			t.Errorf("%T has %s, %v, want %s", c.of, names, err, c.fields)
		}
		for _, f := range reflect.VisibleFields(reflect.TypeOf(c.of)) {
			if outer := reflect.TypeOf(c.of).Field(f.Index[0]); outer.Tag.Get("json") == "-" {
				continue
			}
			if strings.Contains(cmp.Or(f.Tag.Get("cbor"), f.Tag.Get("json")), "omit") {
				t.Errorf("%T.%s may be there or not", c.of, f.Name)
			}
		}
	}
}

// This release reads files to which a later release has added observations.
func TestBackupOfALaterReleaseIsReadable(t *testing.T) {
	var state, file bytes.Buffer
	if err := New().Write(&state); err != nil {
		t.Fatal(err)
	}
	later := map[string]any{
		"state": state.Bytes(), "later": 1,
		"hosts": []any{map[string]any{"host": "h1", "seen": map[string]any{"CPU": 2, "Later": true}}},
	}
	if err := backupFormat.write(&file, later); err != nil {
		t.Fatal(err)
	}
	b, err := ReadBackup(&file)
	if err != nil || b.Seen.Hosts["h1"].CPU != 2 {
		t.Errorf("%+v, %v", b.Seen, err)
	}
}
