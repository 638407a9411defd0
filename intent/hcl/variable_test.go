package hcl

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

const declaredVariables = `
variable "env" {}
variable "copies" { default = 1 }
variable "debug" { default = false }
variable "flags" { default = ["-q"] }
variable "more" { default = { A = 1.10 } }
`

const stagedApps = `
app "web" {
  name  = "web-${var.env}"
  count = var.copies
  after = ["db"]
  run {
    image   = "web:${var.env}"
    init    = var.debug
    command = ["web", var.flags, "${app.db.pg}", "${secret.pw}"]
    env     = var.more
  }
  secret "pw" { name = "pw-${var.env}" }
}
`

func TestVariablesApplyToAllFilesOfADirectory(t *testing.T) {
	dir := t.TempDir()
	db := "app \"db\" {\n name = \"db-${var.env}\"\n run { command = [\"db\"] }\n port \"pg\" { static = 5432 }\n}"
	for name, text := range map[string]string{"a.hcl": stagedApps, "b.hcl": db, "z.hcl": declaredVariables} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	fromFile, err := ParseVars("prod.vars", []byte("env = \"prod\"\ncopies = 3\ndebug = true\nflags = [\n\"-a\", 2]\nmore = { \"B\" = \"$${x}\" }"))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		vars   map[string]string
		copies int
		flags  []string
		env    map[string]string
	}{
		{map[string]string{"env": "test"}, 1, []string{"-q"}, map[string]string{"A": "1.10"}},
		{fromFile, 3, []string{"-a", "2"}, map[string]string{"B": intent.Literal("${x}")}},
	} {
		in, err := Options{Vars: c.vars}.ParsePath(dir)
		if err != nil {
			t.Fatal(err)
		}
		env := c.vars["env"]
		command := append(append([]string{"web"}, c.flags...), "${app.db-"+env+".pg}", "${secret.pw-"+env+"}")
		want := intent.App{
			Name: "web-" + env, Count: &c.copies, After: []string{"db-" + env}, Secrets: map[string]intent.Secret{"pw-" + env: {}},
			Run: intent.Run{Image: "web:" + env, Init: c.copies == 3, Command: command, Env: c.env},
		}
		if !reflect.DeepEqual(in.Apps[0], want) || in.Apps[1].Name != "db-"+env {
			t.Errorf("got %+v\nwant %+v", in.Apps, want)
		}
	}
}

func TestEachMisuseOfAVariableGivesOneSpecificError(t *testing.T) {
	uses := func(word string) string { return "\napp \"a\" {\n run { command = [\"a\", " + word + "] }\n}" }
	for _, c := range []struct{ text, name, value, want string }{
		{`variable "env" {}` + uses("var.env"), "", "", "f.hcl:1:10: variable env has no value; pass --var env=VALUE"},
		{`variable "stage" {}`, "stag", "a", `--var "stag": no such variable is declared; did you mean "stage"?`},
		{uses(`"${var.env}"`), "", "", `f.hcl:3:27: var.env: no such variable is declared; add variable "env" {}`},
		{`variable "n" { default = 1 }`, "n", "many", "f.hcl:1:10: variable n takes a number"},
		{`variable "b" { default = true }`, "b", "yes", "takes true or false"},
		{`variable "l" { default = [] }`, "l", `["${copy.n}"]`, "takes a list"},
		{`variable "l" { default = [] }` + uses(`"a${var.l}"`), "", "", "cannot stand in a string"},
		{`variable "a" { default = "${var.a}" }`, "", "", "no other variable"},
		{"variable \"a\" {}\nvariable \"a\" {}", "a", "", "f.hcl:2:10: variable \"a\" is declared twice"},
		{"variable \"a\" {}\napp \"a\" {\n name = var.a\n run { command = [\"a\"] }\n}", "a", "A\nb", "f.hcl:3:9: name: "},
		{"variable \"a\" {}\napp \"a-${var.a}\" {}", "a", "b", `write name = "web-${var.env}"`},
		{`variable "a" {}` + uses(strings.Repeat("var.a,", 5000)), "a", strings.Repeat("x", maxFile/4000), "variables and locals add more than"},
	} {
		o := Options{}
		if c.name != "" {
			o.Vars = map[string]string{c.name: c.value}
		}
		_, err := o.Parse("f.hcl", []byte(c.text))
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Count(err.Error(), "f.hcl:") > 1 && !strings.Contains(c.want, "twice") {
			t.Errorf("%.80s: got %v, want only %q", c.text, err, c.want)
		}
	}
}

// FuzzVariableStaysText: a program receives each value as it was given.
func FuzzVariableStaysText(f *testing.F) {
	for _, s := range []string{"${copy.n}", "${state.dir}", "$", "\"]\n}", syntax.LiteralOpen, "%{if}", "true", "e\u0301", "${var.v}"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, value string) {
		in, err := Options{Vars: map[string]string{"v": value}}.Parse("f.hcl", []byte("variable \"v\" {}\nlocals { v = var.v == \"\" ? \"\" : \"${var.v}\" }\n"+
			`app "a" {`+"\n"+`run { command = ["a", var.v, "${var.v}", "${var.v}{state.dir}${local.v}${copy.n}"] }`+"\n}"))
		if err != nil {
			if len(value) < 100 && strings.ToValidUTF8(value, "\x00") == strings.ReplaceAll(value, "\x00", "") {
				t.Fatal(err)
			}
			return
		}
		for i, want := range []string{"a", value, value, value + "{state.dir}" + value + "<copy.n>"} {
			if got, err := syntax.Expand(in.Apps[0].Run.Command[i], func(name string) (string, error) { return "<" + name + ">", nil }); got != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		}
	})
}

func FuzzVariables(f *testing.F) {
	f.Add([]byte(declaredVariables+strings.NewReplacer(`after = ["db"]`, "", "${app.db.pg}", "").Replace(stagedApps)),
		[]byte("env = \"a\"\nflags = [1]\nmore = {A = -1}"))
	f.Fuzz(func(t *testing.T, src, values []byte) {
		vars, _ := ParseVars("f.vars", values)
		if in, err := (Options{Vars: vars}).Parse("f.hcl", src); err == nil && len(in.Apps) == 1 && in.Apps[0].Validate() != nil {
			t.Fatalf("accepted but invalid: %v", in.Apps[0].Validate())
		}
	})
}
