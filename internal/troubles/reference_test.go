package troubles

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

var update = flag.Bool("update", false, "write the table of docs/troubles.md")

func TestReferencePageMatchesTheCode(t *testing.T) {
	const file, head = "../../docs/troubles.md", "| kind | level | text | remedy |\n---|---|---|---|\n"
	table, remedyAbove := head, ""
	for _, row := range Table {
		level, remedy := string(row.Level), row.Advice
		if row.Delay != 0 {
			level += " after " + intent.Duration(row.Delay).String()
		}
		if row.Command != "" {
			remedy = strings.TrimSpace(outputLabel.ReplaceAllString(remedy, "${1}See") + " `ganglion " + example(row.Command) + "`")
		}
		if remedy != remedyAbove {
			remedyAbove = remedy
		} else if row.Command != "" && !strings.HasPrefix(remedy, "See `") {
			remedy = "As above."
		}
		table += fmt.Sprintf("| `%s` | %s | %s | %s |\n", row.Kind, level, example(row.Text), remedy)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	intro, _, _ := strings.Cut(string(text), head)
	if *update {
		text = []byte(intro + table)
		err = os.WriteFile(file, text, 0o644)
	}
	if err != nil || string(text) != intro+table {
		t.Errorf("docs/troubles.md is not current (%v); run make docs", err)
	}
}

// outputLabel matches the end of an advice that only says what its command prints. The table shortens that to "See".
var outputLabel = regexp.MustCompile(`(^|\. )(See|Read|The|Its|Their|They|This) [^.,]*:$`)

var placeholder = regexp.MustCompile(`\{[^}]*\}`)

// example fills the placeholders of a text with their names.
func example(text string) string {
	return placeholder.ReplaceAllStringFunc(text, func(p string) string {
		return finding{app: "APP", copy: "COPY", version: "VERSION", names: []string{"NAME"}, detail: strings.Trim(p, "{}")}.expand(p)
	})
}
