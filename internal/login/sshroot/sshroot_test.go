package sshroot

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
)

// TestHostAddJoinsTwoClonedMachinesToAMesh of integration/install has the real ssh and sudo.
func TestScriptArgumentsAreNotEvaluated(t *testing.T) {
	args := []string{"", "it's", `"$(echo no)" $HOME *`, "`echo no`", `\c\n\\ \0101 %s\`, "two\nlines\n", "-n", "é\t"}
	cmd := exec.Command("sh", "-c", remoteCommand[strings.LastIndex(remoteCommand, "sh -c"):])
	cmd.Stdin = strings.NewReader(Script{Text: "printf '%s|' \"$@\"\ncat", Args: args}.encode() + "\x00input")
	out, err := cmd.Output()
	if want := readyMark + "\n" + strings.Join(args, "|") + "|\x00input"; string(out) != want || err != nil {
		t.Errorf("got %q, %v; want %q", out, err, want)
	}
}

func TestMarkersOnSSHStderrAreFoundWhenSplitAcrossReads(t *testing.T) {
	pieces := func(s string) io.Reader { return iotest.OneByteReader(strings.NewReader(s)) }
	_, foundMark := skipPast(pieces("welcome"+readyMark), readyMark)
	if tail, found := skipPast(pieces("welcome"), readyMark); !foundMark || found || tail != "welcome" {
		t.Error("skipPast misjudges")
	}
	var passed strings.Builder
	e := &stderrWatcher{prompts: make(chan struct{}, 3), scriptErr: &passed}
	io.Copy(e, pieces("+ "+remoteCommand+"\n"+promptMark+readyMark+"\n"+promptMark))
	if len(e.prompts) != 1 || passed.String() != promptMark {
		t.Errorf("%d prompts, and the script said %q", len(e.prompts), &passed)
	}
}

func TestSSHDestinationIsValidated(t *testing.T) {
	for dest, valid := range map[string]bool{
		"h1": true, "a.b@fd00::1": true, "ssh://root@[fd00::1]:2222": true,
		"": false, "-v": false, "a@-v": false, "a b": false, "a;b": false, "$a": false, "a\n": false,
	} {
		if err := CheckDestination(dest); (err == nil) != valid {
			t.Errorf("%q: %v", dest, err)
		}
	}
}

// The key of root on a cloud image has a forced command, which prints the user to log in as.
func TestRefusedSSHLoginErrorIncludesTheServersMessage(t *testing.T) {
	dir := t.TempDir()
	ssh := "#!/bin/sh\necho 'Warning: Permanently added box1 to the list of known hosts.' >&2\n" +
		`echo 'Please login as the user "ubuntu" rather than the user "root".'; echo; exit 142`
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte(ssh), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))

	pool := &Pool{Notify: func(string) {}}
	defer pool.Close()
	err := pool.Run(t.Context(), "root@box1", Script{Text: "true"})
	if err == nil || !strings.Contains(err.Error(), `as the user "ubuntu"`) || strings.Contains(err.Error(), "log in as root") {
		t.Errorf("got %v", err)
	}
}
