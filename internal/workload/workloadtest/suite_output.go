package workloadtest

import (
	"io"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

// outputUntil follows one stream of a copy until it has a line "end" so many times.
func (b *bench) outputUntil(id workload.CopyID, stream string, ends int) string {
	b.t.Helper()
	var text strings.Builder
	store := b.d.(interface{ Output() *output.Store }).Output()
	err := store.Read(b.ctx(), id, output.ReadOptions{Follow: true}, func(c output.Chunk) error {
		if c.Stream == stream {
			text.Write(c.Data)
		}
		if strings.Count(text.String(), "end\n") >= ends {
			return io.EOF
		}
		return nil
	})
	if err == nil {
		b.t.Fatalf("%s of %s ends with %q", stream, id, text.String()[max(0, text.Len()-200):])
	}
	return text.String()
}

// testOutput: a copy may open its streams by name, with or without truncation, and write long lines.
// All of it stays, also over a restart of the agent and of the copy.
func testOutput(t *testing.T, b *bench) {
	const script = `echo one; echo two >/dev/stdout; echo three | tee /dev/stderr; echo four 1<>/dev/stdout; : >/proc/self/fd/1
		head -c 1048576 /dev/zero | tr '\0' x; echo end; echo five >/dev/stderr; echo end >&2`
	want := map[string]string{output.Stdout: "one\ntwo\nthree\nfour\n" + strings.Repeat("x", 1<<20) + "end\n", output.Stderr: "three\nfive\nend\n"}
	for _, s := range b.kinds(script, func(*workload.Spec) {}) {
		b.start(s, 1)
		b.outputUntil(s.ID, output.Stderr, 1)
		b.d = b.Restart(t, b.d)
		found, err := b.d.Adopt(b.ctx())
		if err != nil || len(found) != 1 {
			t.Fatalf("%s: adopted %d copies: %v", s.ID, len(found), err)
		}
		if err := found[0].Stop(b.ctx(), syscall.SIGKILL, 0); err != nil {
			t.Fatal(err)
		}
		h := b.start(s, 2)
		for stream, once := range want {
			if got := b.outputUntil(s.ID, stream, 2); got != once+once {
				t.Errorf("%s of %s: %d bytes, want %d: %.60q", stream, s.ID, len(got), 2*len(once), got)
			}
		}
		b.stop(h, 0)
		if err := b.d.Purge(b.ctx(), s.ID); err != nil {
			t.Error(err)
		}
	}
}
