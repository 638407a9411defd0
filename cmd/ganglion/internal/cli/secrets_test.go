package cli

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"
)

func TestSecretInputAcceptsCommonFileEndings(t *testing.T) {
	for in, want := range map[string]string{
		"hunter2":                        "hunter2",
		"hunter2\n":                      "hunter2",
		"hunter2\r\n\r\n":                "hunter2",
		"\ufeffhunter2\r\n":              "hunter2",
		"\xff\xfep\x00w\x00\r\x00\n\x00": "pw",
		" two words \n":                  " two words ",
		"line 1\r\nline 2\r\n":           "line 1\nline 2\n",
		"\x00binary\r\n":                 "\x00binary\r\n",
		"\xc3\x28binary\n":               "\xc3\x28binary\n",
		"\xff\xferandom":                 "\xff\xferandom",
	} {
		for raw, want := range map[bool]string{false: want, true: in} {
			if got, err := readSecret(t.Context(), &cli{in: strings.NewReader(in)}, "pw", raw); err != nil || string(got) != want {
				t.Errorf("%q, raw %t: %q, %v", in, raw, got, err)
			}
		}
	}
}

type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func TestSecretCommandsRefuseInvalidInput(t *testing.T) {
	for _, c := range []struct {
		in        io.Reader
		line, why string
	}{
		{strings.NewReader("\n"), "set pw", "the value is empty"},
		{endless{}, "set pw", "more than 262144 bytes"},
		{nil, "set pw hunter2", "standard input"},
		{nil, "set pw=hunter2", "standard input"},
		{nil, "get pw", "no command prints a value"},
		{nil, "delete pw", "--yes"},
	} {
		var out bytes.Buffer
		code := (&cli{in: c.in, out: &out, errs: &out}).run(t.Context(), strings.Fields("secret "+c.line))
		if code != exitUsage || !strings.Contains(out.String(), c.why) || strings.Contains(out.String(), "hunter2") {
			t.Errorf("%s: exit %d, %s", c.line, code, &out)
		}
	}
}

func TestSecretIsAskedWithoutEcho(t *testing.T) {
	for again, ok := range map[string]bool{"hunter2": true, "hunter3": false} {
		user, tty, err := pty.Open()
		if err != nil {
			t.Fatal(err)
		}
		fd, done := int(tty.Fd()), make(chan error, 1)
		var got []byte
		go func() {
			var err error
			got, err = readSecret(t.Context(), &cli{in: tty, errs: tty}, "pw", false)
			done <- err
		}()
		for len(done) == 0 { // as a user, type once the echo is off
			if mode, err := unix.IoctlGetTermios(fd, unix.TCGETS); err != nil || mode.Lflag&unix.ECHO == 0 {
				break
			}
		}
		io.WriteString(user, "hunter2\n"+again+"\n")
		if err := <-done; (err == nil) != ok || ok && string(got) != "hunter2" {
			t.Errorf("read %q, %v", got, err)
		}
		tty.Close()
		if screen, _ := io.ReadAll(user); !bytes.HasPrefix(screen, []byte("Value of pw: ")) || bytes.Contains(screen, []byte("hunter")) {
			t.Errorf("the terminal shows %q", screen)
		}
		user.Close()
	}
}
