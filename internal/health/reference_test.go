package health

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

var update = flag.Bool("update", false, "write the table of docs/troubles.md")

func TestReferenceIsGenerated(t *testing.T) {
	const file, head = "../../docs/troubles.md", "| kind | level | delay | text | can follow from | remedy |\n|---|---|---|---|---|---|\n"
	table := head
	for _, row := range Table {
		f := finding{kind: row.Kind, app: "APP", copy: "COPY", version: "VERSION", detail: "…", names: []string{"NAME"}}
		if row.Kind == NoLeader {
			f.detail = " answers"
		}
		delay, remedy := "", row.Advice
		if row.Delay != 0 {
			delay = intent.Duration(row.Delay).String()
		}
		if row.Command != "" {
			remedy += " `ganglion " + f.expand(strings.Replace(row.Command, "{detail}", "{name}", 1)) + "`"
		}
		if row.Kind == Maintenance || row.Kind == MaintenanceStopped {
			remedy = row.Advice + " `ganglion " + strings.Replace(row.Command, "{detail}", "reboot", 1) + "`"
		}
		causes := strings.ReplaceAll(strings.Trim(fmt.Sprint(row.Causes), "[]"), " ", ", ")
		table += fmt.Sprintf("| `%s` | %s | %s | %s | %s | %s |\n", row.Kind, row.Level, delay, f.expand(row.Text), causes, remedy)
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
		t.Errorf("docs/troubles.md is not current (%v); run go test ./internal/health -update", err)
	}
}
