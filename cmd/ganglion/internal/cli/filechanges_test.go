package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestDiffOfAnAppFileIsTruncatedAndEscapesControlCharacters(t *testing.T) {
	with := func(text string) intent.Intents {
		return intent.Intents{Apps: []intent.App{{Name: "web", Files: map[string]intent.File{"/etc/a.conf": {Content: text}}}}}
	}
	var out strings.Builder
	long := strings.Repeat("x", 5000) + strings.Repeat("\nmore", 5000)
	printChanges(&cli{out: &out, env: func(string) (string, bool) { return "", false }},
		intent.Diff(with("same\nold\n"), with("same\n\x1b[2J${secret.pw.value}\n"+long)))
	text := out.String()
	if want := "    file /etc/a.conf\n      @@ -1,2 +1,5003 @@\n       same\n      -old\n" +
		"      +\\x1b[2J${secret.pw.value}\n"; !strings.Contains(text, want) || len(text) > 2000 {
		t.Errorf("want a short text with %q:\n%s", want, text)
	}
}
