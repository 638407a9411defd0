package debuginfo

import (
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/copies"
)

// TestEveryFieldOnTheBugReportAllowListExists: a stale entry would admit a later field of that name.
func TestEveryFieldOnTheBugReportAllowListExists(t *testing.T) {
	types := map[string]reflect.Type{}
	var walk func(reflect.Type)
	walk = func(of reflect.Type) {
		switch kind := of.Kind(); {
		case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Map:
			walk(of.Elem())
		case kind == reflect.Struct && types[of.String()] == nil:
			types[of.String()] = of
			for f := range of.Fields() {
				walk(f.Type)
			}
		}
	}
	for _, root := range []any{
		Host{}, gossip.Member{}, consensus.Status{}, copies.CopyReport{}, state.HostAssignments{}, topology.AppStatus{}, state.App{}, state.Host{},
		state.Lease{}, state.Orphan{}, state.AppTransfer{}, state.Stage{}, state.Program{}, state.Notify{}, state.HostBlock{},
	} {
		walk(reflect.TypeOf(root))
	}
	for _, k := range events.Catalogue() {
		walk(reflect.TypeOf(k.New()))
	}
	for name, fields := range allowedFields {
		if types[name] == nil {
			t.Errorf("no report has a %s", name)
			continue
		}
		for field := range strings.FieldsSeq(fields) {
			if f, ok := types[name].FieldByName(field); !ok || len(f.Index) > 1 { // an embedded struct has its own entry
				t.Errorf("%s has no field %s", name, field)
			}
		}
	}
}

func TestJSONOmitsFieldsNotOnTheAllowList(t *testing.T) {
	got, err := RedactedJSON(struct {
		Name  string
		Key   []byte
		Any   any
		ByKey map[topology.CopyKey]int
		Copy  topology.CopyKey
	}{"canary", []byte("canary"), []string{"canary"}, map[topology.CopyKey]int{{App: "canary"}: 1}, topology.CopyKey{App: "web", N: 2}})
	const want = `{"Any":["(omitted)"],"ByKey":"(omitted)","Copy":{"app":"web","n":2},"Key":"(omitted)","Name":"(omitted)"}`
	if text := strings.Join(strings.Fields(string(got)), ""); err != nil || text != want {
		t.Errorf("%s, %v", text, err)
	}
}

func TestLogIsRedactedAndBounded(t *testing.T) {
	var kept Log
	log := kept.WrapLogger(slog.New(slog.DiscardHandler)).With("mesh", "main")
	for i := range 10_000 {
		log.Info("line", "n", i)
	}
	log.Debug("canary")
	log.InfoContext(WithoutLogCapture(t.Context()), "canary")
	log.Warn("reach nats://user:canary@host", "copy", "web/0", "why", "canary", "list", []string{"canary"},
		"error", fmt.Errorf("canary: %w", &fs.PathError{Op: "open", Path: "canary", Err: syscall.ENOSPC}))
	text := string(kept.Text())
	if len(text) > maxLog || strings.Contains(text, "canary") {
		t.Errorf("%d bytes: %s", len(text), text[len(text)-500:])
	}
	for _, want := range []string{`"line" mesh="main" n="9999"`, "WARN internal/troubles/debuginfo/debuginfo_test.go:", `copy="web/0"`, "no space left on device"} {
		if !strings.Contains(text, want) {
			t.Errorf("%s is missing: %s", want, text[len(text)-500:])
		}
	}
}

// TestCrashRecordKeepsTheStackButNotThePanicMessage lets a process crash, and reads the crash as the next agent does.
func TestCrashRecordKeepsTheStackButNotThePanicMessage(t *testing.T) {
	if dir := os.Getenv("GANGLION_TEST_CRASH"); dir != "" {
		if err := RecordCrashes(dir); err != nil {
			t.Fatal(err)
		}
		panic("canary\ncanary(1)")
	}
	dir := t.TempDir()
	if text, err := LastCrash(dir); text != nil || err != nil {
		t.Errorf("before a crash: %s, %v", text, err)
	}
	crash := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestCrashRecordKeepsTheStackButNotThePanicMessage$")
	crash.Env = append(os.Environ(), "GANGLION_TEST_CRASH="+dir)
	if out, _ := crash.CombinedOutput(); !strings.Contains(string(out), "panic: canary") {
		t.Fatalf("%s", out)
	}
	for range 2 { // a start without a crash keeps the last one
		if err := RecordCrashes(dir); err != nil {
			t.Fatal(err)
		}
	}
	text, err := LastCrash(dir)
	if s := string(text); err != nil || strings.Contains(s, "canary") || strings.Contains(s, "(0x") || !strings.Contains(s, "debuginfo.TestCrashRecordKeepsTheStackButNotThePanicMessage\n\t") {
		t.Errorf("%s, %v", text, err)
	}
}
