package eventlog

import (
	"log/slog"
	"os"
	"strings"
	"testing"
)

func TestPublishCursorFileFormats(t *testing.T) {
	dir := t.TempDir()
	c := openPublishCursor(dir)
	if err := c.set(7); err != nil {
		t.Fatal(err)
	}
	const at = cursorSlotSize + 12 // the first write goes to the second slot
	b, err := os.ReadFile(c.path)
	if err != nil || len(b) != 2*cursorSlotSize || b[at] != 1 {
		t.Fatalf("want two slots and format 1: %x, %v", b, err)
	}
	for format, want := range map[byte]uint64{0: 7, 1: 7, 2: 0} {
		b[at] = format
		if err := os.WriteFile(c.path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		if got := readPublishCursor(dir); got != want {
			t.Errorf("format %d: seq %d, want %d", format, got, want)
		}
	}
}

func TestUnwritableCursorIsLoggedOnce(t *testing.T) {
	var log strings.Builder
	p := &Publisher{ledger: &deliveryLedger{}, cursor: openPublishCursor(t.TempDir() + "/missing")}
	p.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	p.advanceCursor(1, 1, false)
	p.advanceCursor(2, 2, false)
	if strings.Count(log.String(), "\n") != 1 {
		t.Errorf("want one line:\n%s", &log)
	}
}

func TestPublishPositionIsRarelySavedForMetricEvents(t *testing.T) {
	dir := t.TempDir()
	p := &Publisher{ledger: &deliveryLedger{}, cursor: openPublishCursor(dir)}
	for _, step := range []struct {
		seq, want uint64
		idle      bool
	}{{1, 0, true}, {2, 2, false}, {1 + maxUnsavedVitals, 2, true}, {2 + maxUnsavedVitals, 2 + maxUnsavedVitals, true}} {
		if p.advanceCursor(step.seq, step.seq, step.idle); readPublishCursor(dir) != step.want || p.Confirmed() != step.seq {
			t.Errorf("%+v: the file has %d, and %d is confirmed", step, readPublishCursor(dir), p.Confirmed())
		}
	}
}
