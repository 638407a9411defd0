package sshroot

import (
	"io"
	"os/exec"
	"strings"
	"testing"
	"testing/iotest"
)

// TestAdd of integration/install has the real ssh and sudo.
func TestArgumentsStayText(t *testing.T) {
	args := []string{"", "it's", `"$(echo no)" $HOME *`, "`echo no`", `\c\n\\ \0101 %s\`, "two\nlines\n", "-n", "é\t"}
	cmd := exec.Command("sh", "-c", remoteCommand[strings.LastIndex(remoteCommand, "sh -c"):])
	cmd.Stdin = strings.NewReader(Script{Text: "printf '%s|' \"$@\"\ncat", Args: args}.line() + "\x00input")
	out, err := cmd.Output()
	if want := readyMark + "\n" + strings.Join(args, "|") + "|\x00input"; string(out) != want || err != nil {
		t.Errorf("got %q, %v; want %q", out, err, want)
	}
}

func TestMarksArriveInPieces(t *testing.T) {
	pieces := func(s string) io.Reader { return iotest.OneByteReader(strings.NewReader(s)) }
	if !skipTo(pieces("welcome"+readyMark), readyMark) || skipTo(pieces("welcome"), readyMark) {
		t.Error("skipTo misjudges")
	}
	var passed strings.Builder
	e := &stderr{prompts: make(chan struct{}, 3), next: &passed}
	io.Copy(e, pieces("+ "+remoteCommand+"\n"+promptMark+readyMark+"\n"+promptMark))
	if len(e.prompts) != 1 || passed.String() != promptMark {
		t.Errorf("%d prompts, and the script said %q", len(e.prompts), &passed)
	}
}

func TestCheckDestination(t *testing.T) {
	for dest, valid := range map[string]bool{
		"h1": true, "a.b@fd00::1": true, "ssh://root@[fd00::1]:2222": true,
		"": false, "-v": false, "a@-v": false, "a b": false, "a;b": false, "$a": false, "a\n": false,
	} {
		if err := CheckDestination(dest); (err == nil) != valid {
			t.Errorf("%q: %v", dest, err)
		}
	}
}
