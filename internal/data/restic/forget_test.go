//go:build linux

package restic

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
)

func TestRetentionAgreesWithRestic(t *testing.T) {
	r, dir := quick(t), source(t, db).Dir
	for _, at := range []string{
		"2024-06-01 12:00:00", "2025-11-30 23:59:59", "2025-12-28 10:00:00", "2025-12-29 00:00:00", "2025-12-31 23:00:00",
		"2026-01-01 00:30:00", "2026-01-05 09:59:59", "2026-01-05 10:00:00", "2026-01-05 10:30:00",
	} {
		backup := byHand(r, append(db.snapshotTagFlags(), "backup", "--tag=owner=0:0", "--time="+at, dir)...)
		backup.Env = append(backup.Env, "TZ=UTC")
		output(t, backup)
	}
	list, err := r.Snapshots(t.Context())
	must(t, err)
	// Each number is below the count of its periods. Beyond that, restic 0.17 and later also keep the oldest.
	for _, k := range []RetentionPolicy{{Last: 2}, {Hourly: 3}, {Daily: 3}, {Weekly: 3}, {Monthly: 3}, {Last: 1, Daily: 2, Yearly: 2}} {
		args := []string{"forget", "--dry-run", "--json"}
		for period, n := range map[string]int{"last": k.Last, "hourly": k.Hourly, "daily": k.Daily, "weekly": k.Weekly, "monthly": k.Monthly, "yearly": k.Yearly} {
			args = append(args, fmt.Sprintf("--keep-%s=%d", period, n))
		}
		var groups []struct{ Remove []struct{ ID string } }
		must(t, json.Unmarshal([]byte(output(t, byHand(r, args...))), &groups))
		var got, want []string
		for _, s := range slices.Backward(groups[0].Remove) {
			want = append(want, s.ID[:idDigits])
		}
		for _, s := range k.Expired(list) {
			got = append(got, s.ID)
		}
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%+v removes %v, and restic %v", k, got, want)
		}
	}
	if gone := (RetentionPolicy{}).Expired(list); gone != nil {
		t.Errorf("the zero Keep removes %v", gone)
	}
}
