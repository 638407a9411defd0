package inotify

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestEventsComeInTheirOrder(t *testing.T) {
	w, err := New()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if more, err := w.ReadQueued(); err != nil || len(more) > 0 {
		t.Errorf("before anything is watched: %v, %v", more, err)
	}
	var files [2]*os.File
	var watches [2]int32
	for i := range files {
		path := filepath.Join(t.TempDir(), "f")
		if files[i], err = os.Create(path); err != nil {
			t.Fatal(err)
		}
		defer files[i].Close()
		if watches[i], err = w.Add(path, unix.IN_MODIFY); err != nil {
			t.Fatal(err)
		}
	}
	want := []int{0, 1, 0}
	for _, i := range want {
		if _, err := files[i].WriteString("x"); err != nil {
			t.Fatal(err)
		}
	}
	got, err := w.Read()
	if err != nil {
		t.Fatal(err)
	}
	for i, e := range got {
		if e.Watch != watches[want[i]] || e.IsQueueOverflow() || e.IsWatchRemoved() {
			t.Errorf("event %d: %+v", i, e)
		}
	}
	if len(got) != len(want) {
		t.Errorf("%d events", len(got))
	}
}

func FuzzParse(f *testing.F) {
	f.Add(make([]byte, 16))
	f.Add([]byte("\x01\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00abc\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if events, err := parseEvents(b); err == nil && 16*len(events) > len(b) {
			t.Errorf("%d events in %d bytes", len(events), len(b))
		}
	})
}
