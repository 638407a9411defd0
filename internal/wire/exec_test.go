package wire

import (
	"bytes"
	"context"
	"io"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestExecFramesRoundTrip(t *testing.T) {
	var b bytes.Buffer
	if err := WriteFrame(&b, FrameStdin, []byte("in")); err != nil {
		t.Fatal(err)
	}
	if err := WriteJSONFrame(&b, FrameSize, api.ExecSize{Rows: 1, Cols: 2}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"iin", `w{"rows":1,"cols":2}`} {
		if kind, data, err := ReadFrame(&b); err != nil || string(kind)+string(data) != want {
			t.Errorf("%c%s, %v; want %s", kind, data, err, want)
		}
	}
	if _, _, err := ReadFrame(&b); err != io.EOF {
		t.Errorf("at the end: %v", err)
	}
}

func FuzzReadFrame(f *testing.F) {
	f.Add([]byte("i\x00\x00\x00\x02ab"))
	f.Add([]byte("i\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		for {
			kind, data, err := ReadFrame(r)
			if err != nil {
				return
			}
			var again bytes.Buffer
			if err := WriteFrame(&again, kind, data); err != nil || !bytes.Contains(b, again.Bytes()) {
				t.Fatalf("%x, %v", again.Bytes(), err)
			}
		}
	})
}

// TestExecCanBeCancelledWhileTheAgentDoesNotAnswer: a caller can cancel an exec while the agent does not answer, even with no
// input to send.
func TestExecCanBeCancelledWhileTheAgentDoesNotAnswer(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := Dial("unix:"+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	r, w := io.Pipe()
	defer w.Close()
	done := make(chan error, 1)
	go func() {
		_, err := c.Exec(ctx, "web", "", r)
		done <- err
	}()
	select {
	case err := <-done:
		if err == nil {
			t.Error("no error")
		}
	case <-time.After(20 * time.Second):
		t.Fatal("it waits on")
	}
}
