package tiertest

import (
	"fmt"
	"os/exec"
	"strings"
)

// Stdout runs cmd and returns its standard output. Its standard error appears only in the error.
//
// Use it for output that a test compares. For example, ip(8) succeeds with a warning while any other test of the machine
// adds or deletes a network namespace.
func Stdout(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return string(out), fmt.Errorf("%w: %s", err, stderr.String())
	}
	return string(out), nil
}
