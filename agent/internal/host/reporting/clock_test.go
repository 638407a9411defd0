package reporting

import (
	"log/slog"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// The note about a wrong clock is cleared when the leader sends no time. The next leader may run
// the first release, which sends none.
func TestClockWarningClearsIfTheLeaderSendsNoTime(t *testing.T) {
	notes := mesh.NewHostWarnings(slog.New(slog.DiscardHandler), make(chan struct{}, 1))
	r := New(Config{Notes: notes, ClockTolerance: leader.ClockTolerance})
	r.checkClock(time.Now().Add(time.Hour).UnixMilli())
	if len(notes.List()) != 1 {
		t.Fatalf("notes of a clock that is an hour behind: %q", notes.List())
	}
	r.checkClock(0)
	if left := notes.List(); len(left) > 0 {
		t.Errorf("still noted: %q", left)
	}
	r.checkClock(time.Now().Add(time.Hour).UnixMilli())
	if len(notes.List()) != 1 {
		t.Error("not noted again")
	}
}

func TestClockSkewWarning(t *testing.T) {
	day := 24 * time.Hour
	for behind, want := range map[time.Duration]string{
		0: "", time.Minute: "", -time.Minute: "",
		5 * time.Minute: "about 5 minutes behind", -3 * time.Hour: "about 3 hours ahead of",
		40 * day: "about 40 days behind", -2 * 366 * day: "about 2 years ahead of",
	} {
		if want != "" {
			want = "the clock of this host is " + want + " the clocks of the others: set it (timedatectl set-ntp true)"
		}
		if got := clockSkewWarning(behind, leader.ClockTolerance); got != want {
			t.Errorf("%s: %q, want %q", behind, got, want)
		}
	}
}
