package sandbox

import (
	"strings"
	"syscall"
	"testing"
)

func TestSandboxExitIsExplainedFromStatusAndStderr(t *testing.T) {
	const trace = `panic: runtime error: invalid memory address or nil pointer dereference
[signal SIGSEGV: segmentation violation code=0x1 addr=0x0 pc=0x47]

goroutine 1 [running]:
encoding/json.Marshal({0x0, 0x0})
	/usr/lib/go/src/encoding/json/encode.go:1 +0x1
github.com/ganglion-mesh/ganglion/intent.(*Mesh).App(...)
	/src/intent/mesh.go:2
example.com/infra/sites.(*Site).Count(0x0, {0x1, 0x2})
	/home/ann/infra/sites/count.go:3 +0x1
main.main()
	/home/ann/infra/main.go:4 +0x1
`
	for _, c := range []struct {
		status       syscall.WaitStatus
		stderr, want string
	}{
		{3 << 8, "", "it exited with status 3"},
		{1 << 8, "\nfirst\n\x1b[2Jsecond\n", `it exited with status 1: first | \x1b[2Jsecond`},
		{1 << 8, "x" + strings.Repeat("é", 1<<20), "it exited with status 1: x" + strings.Repeat("é", 149) + "…"},
		{
			2 << 8, "log\n" + trace,
			"it exited with status 2: panic: runtime error: invalid memory address or nil pointer dereference (in sites.(*Site).Count at count.go:3)",
		},
		{syscall.WaitStatus(syscall.SIGSEGV), "", "it was ended by signal 11 (segmentation fault)"},
		{syscall.WaitStatus(syscall.SIGSEGV), "memory allocation of 8 bytes failed\n", "it used more than 1000 B of memory"},
	} {
		if got := explainExit(c.status, c.stderr, Limits{Memory: 1000}).Error(); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}
