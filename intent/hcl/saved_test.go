package hcl

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

const heredoc = "app \"a\" {\n  run {\n    command = [\"sh\", \"-c\", <<EOT\ncd /tmp\nexec sleep 1000\nEOT\n    ]\n  }\n}\n"

func TestEncodingsAndLineEndsReadAlike(t *testing.T) {
	want, err := Parse("a.hcl", []byte(heredoc))
	if err != nil {
		t.Fatal(err)
	}
	crlf := strings.ReplaceAll(heredoc, "\n", "\r\n")
	for name, src := range map[string]string{
		"CRLF":               crlf,
		"byte-order mark":    "\ufeff" + crlf,
		"UTF-16":             "\xff\xfe" + strings.Join(strings.Split(crlf, ""), "\x00") + "\x00",
		"spaces at the ends": strings.NewReplacer("EOT\n", "EOT \t\n", "{\n", "{ \n").Replace(heredoc),
		"comment in Latin-1": "# M\xfcnchen\n" + heredoc,
	} {
		if got, err := Parse("a.hcl", []byte(src)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
}

// refused checks that src has one problem, and how the message begins.
func refused(t *testing.T, src, want string) {
	t.Helper()
	_, err := Parse("a.hcl", []byte(src))
	if err == nil || !strings.HasPrefix(err.Error(), "a.hcl:"+want) || strings.Count(err.Error(), "a.hcl:") != 1 {
		t.Errorf("%q:\ngot  %v\nwant %s", src, err, want)
	}
}

func TestInvisibleCharactersAreNamed(t *testing.T) {
	refused(t, "app \"a\" {\n\u00a0 run {}\n}", "2:1: unexpected U+00A0, a non-breaking space")
	refused(t, "app “a” {}", "1:5: unexpected U+201C, a typographic quote")
	refused(t, "app \"M\xfcnchen\" {}", "1:7: the byte 0xFC is not UTF-8")
}

func TestHiddenFilesAreSkipped(t *testing.T) {
	dir := t.TempDir()
	for name, src := range map[string]string{"a.hcl": heredoc, "._a.hcl": "\x00\x05\x16\x07"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(src), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("me@host.1", filepath.Join(dir, ".#a.hcl")); err != nil {
		t.Fatal(err)
	}
	if in, err := ParsePath(dir); err != nil || len(in.Apps) != 1 {
		t.Errorf("%+v, %v", in, err)
	}
}

func TestFileWithTheMaximumNumberOfAppsIsParsed(t *testing.T) {
	var src strings.Builder
	for i := range intent.MaxApps {
		fmt.Fprintf(&src, "app \"a%d\" {\n run { command = [\"/a\", %q] }\n}\n", i, strings.Repeat("x", 300))
	}
	if in, err := Parse("a.hcl", []byte(src.String())); err != nil || len(in.Apps) != intent.MaxApps {
		t.Errorf("%d apps, %v", len(in.Apps), err)
	}
}

func TestEmptyScheduleIsRefused(t *testing.T) {
	refused(t, "app \"a\" {\n schedule = \"\"\n run { command = [\"/a\"] }\n}", "2:13: schedule is empty")
}

func TestTextAfterAHeredocMarkerGetsAClearError(t *testing.T) {
	refused(t, strings.Replace(heredoc, "<<EOT", "<<EOT # script", 1), "3:28: a heredoc begins with <<NAME at the very end of a line")
}

func TestScriptInAHeredocKeepsItsSpaces(t *testing.T) {
	in, err := Parse("a.hcl", []byte(strings.Replace(heredoc, "cd /tmp", "cat <<X ", 1)))
	if err != nil || !strings.HasPrefix(in.Apps[0].Run.Command[2], "cat <<X \n") {
		t.Errorf("%+v, %v", in, err)
	}
}
