package tiertest

import (
	"os/exec"
	"strings"
	"testing"
)

func TestStdoutShowsWarningsOnlyAfterAFailure(t *testing.T) {
	const script = "echo result; echo warning >&2"
	if out, err := Stdout(exec.Command("sh", "-c", script)); out != "result\n" || err != nil {
		t.Errorf("got %q, %v", out, err)
	}
	if _, err := Stdout(exec.Command("sh", "-c", script+"; exit 1")); err == nil || !strings.Contains(err.Error(), "warning") {
		t.Errorf("the error is %v", err)
	}
}
