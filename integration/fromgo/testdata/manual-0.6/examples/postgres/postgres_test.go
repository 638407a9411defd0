package postgres_test

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/examples/postgres"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

func ExampleDeclare() {
	m := new(intent.Mesh) // a program gets it from intent.Main
	db := postgres.Declare(m, postgres.Config{Name: "db", BackupTo: "offsite"})
	m.App(intent.App{
		Name: "shop", After: db.After, Secrets: db.Secrets,
		Run: intent.Run{Command: []string{"/opt/shop/bin/shop", "--database", db.URL}},
	})
	fmt.Println(db.URL, m.Intents().Validate())
	// Output: postgres://app@${app.db.primary}/app <nil>
}

func TestCookbookMatchesTheGoExample(t *testing.T) {
	page, err := os.ReadFile("../../docs/cookbook.md")
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(page), "\n## Replicated PostgreSQL\n")
	_, text, _ = strings.Cut(text, "```hcl\n")
	text, _, _ = strings.Cut(text, "```")
	got, err := hcl.Parse("cookbook.hcl", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	var m intent.Mesh
	postgres.Declare(&m, postgres.Config{Name: "db", BackupTo: "offsite"})
	if want := m.Intents(); !reflect.DeepEqual(got.Normalize(), want.Normalize()) {
		printed, _ := hcl.Print(want)
		t.Errorf("the forms differ: %+v\nthe Go form is:\n%s", intent.Diff(want, got), printed)
	}
}
