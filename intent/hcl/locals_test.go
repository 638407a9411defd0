package hcl

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

const sharedLocals = `
variable "env" { default = "staging" }
variable "n" { default = 2 }
variable "text" { default = "3" }
variable "version" { default = 1.10 }
locals {
  prod  = var.env == "prod"
  url   = "postgres://app:${secret.pw.value}@${app.db.pg}/${local.name}"
  name  = "shop-${var.env}"
  flags = ["-a", local.more]
  more  = local.prod ? ["-p", "-q"] : []
  env   = { URL = local.url, "a.b" = 1.10, (var.env) = true }
  sizes = { staging = 1, prod = 3 }
}
`

func appWithWords(words string) string {
	return "app \"a\" {\n run { command = [\"a\", " + words + "] }\n secret \"pw\" {}\n port \"9p\" {}\n}\n"
}

func TestLocalsAndConditionsGiveTheirValues(t *testing.T) {
	const url = "postgres://app:${secret.pw.value}@${app.db.pg}/shop-"
	for _, c := range []struct{ env, written, want string }{
		{"staging", `local.url, "<${local.url}>"`, url + "staging <" + url + "staging>"},
		{"${copy.n}", `local.url`, url + intent.Literal("${copy.n}")},
		{"staging", `local.flags, "z"`, "-a z"},
		{"prod", `local.flags, "z"`, "-a -p -q z"},
		{"staging", `var.env == "prod" ? 3 : 1`, "1"},
		{"prod", `var.env == "prod" ? 3 : 1, "x${local.prod ? "-${copy.n}" : ""}"`, "3 x-${copy.n}"},
		{"prod", `local.sizes[var.env], local.sizes.staging, local.flags[0]`, "3 1 -a"},
		{"inf", `{ inf = 1 }[var.env], "${app["prod/db"].pg}/${local.name}"`, "1 ${app.prod/db.pg}/shop-inf"},
		{"other", `local.prod ? local.sizes[var.env] : 0`, "0"},
		{"prod", `(var.n + 1) * 2, -var.n, var.n / 4, "${1 + var.n}", var.text % 2`, "6 -2 0.5 3 1"},
		{"prod", `!local.prod || var.n >= 2 && var.env != "x"`, "true"},
		{"prod", `var.version, "v${var.version}", local.prod ? 007 : 1.50, local.env["a.b"]`, "1.10 v1.10 007 1.10"},
		{"prod", `"$${x} $${copy.n} $${port.9p} ${var.n}"`, intent.Literal("${x} ${copy.n}") + " ${port.9p} 2"},
		{"e\u0301", `local.name, var.env == "e\u0301", "e${var.n == 2 ? "\u0301" : ""}"`, "shop-e\u0301 true e\u0301"},
	} {
		in, err := Options{Vars: map[string]string{"env": c.env}}.Parse("f.hcl", []byte(appWithWords(c.written)+sharedLocals))
		if err != nil {
			t.Errorf("%s: %v", c.written, err)
		} else if got := strings.Join(in.Apps[0].Run.Command[1:], " "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.written, got, c.want)
		}
	}
}

func TestALocalServesAllPathsAndFollowsTheNamesOfEachApp(t *testing.T) {
	dir := t.TempDir()
	const local = "run {\n artifact = \"../dist\"\n command = [\"./a\"]\n env = local.env\n}\nfile \"a.conf\" { source = \"a.conf\" }\n"
	for name, text := range map[string]string{
		"one/a.hcl":     "app \"a\" {\n count = local.sizes[var.env]\n" + local + "secret \"pw\" { name = \"${local.name}-pw\" }\n}",
		"two/sub/b.hcl": "app \"b\" {\n" + local + "secret \"pw\" {}\n}",
		"two/sub/c.hcl": "app \"db\" {\n name = local.name\n run { image = \"db.tar\" }\n port \"pg\" {}\n}\napp \"c\" {\n run {\n build {}\n }\n}",
		"locals.hcl":    sharedLocals,
	} {
		os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700)
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	in, err := Options{Vars: map[string]string{"env": "prod"}}.ParsePaths("one/a.hcl", "two/sub", dir+"/locals.hcl", "./two/sub/b.hcl")
	if err != nil {
		t.Fatal(err)
	}

	a, b := in.Apps[0], in.Apps[1]
	for secret, app := range map[string]intent.App{"shop-prod-pw": a, "pw": b} {
		want := map[string]string{"URL": "postgres://app:${secret." + secret + ".value}@${app.shop-prod.pg}/shop-prod", "a.b": "1.10", "prod": "true"}
		if !reflect.DeepEqual(app.Run.Env, want) {
			t.Errorf("app %s has %v, want %v", app.Name, app.Run.Env, want)
		}
	}
	got := fmt.Sprintln(a.Copies(), a.Run.Artifact, a.Sources(), b.Run.Artifact, b.Sources(), in.Apps[2].Run.Image, in.Apps[3].Run.Build.Context)
	if want := "3 ../dist [a.conf] ../two/dist [../two/sub/a.conf] ../two/sub/db.tar ../two/sub\n"; got != want {
		t.Errorf("got %swant %s", got, want)
	}
}

func TestEachMisuseOfALocalOrConditionGivesOneErrorWithItsPosition(t *testing.T) {
	for _, c := range []struct{ locals, words, want string }{
		{"a = local.b\nb = [local.a]", "local.a", "3:6: local.a depends on itself: a uses b uses a"},
		{"a = true ? 1 : local.a", "1", "2:16: local.a depends on itself"},
		{"a = 1\n}\nlocals {\na = 2", "local.a", `5:1: local "a" is declared twice, first at f.hcl:2`},
		{"color = 1", "local.colour", `5:24: local.colour: no such local is declared; did you mean "color"?`},
		{"a = false ? var.x : 1", "1", "2:13: var.x: no such variable"},
		{"env { A = 1 }", "1", "2:1: locals has only lines"},
		{`a = "${HOME}"`, "local.a", `2:8: unknown placeholder "${HOME}"`},
		{`a = "${1}"`, "1", `2:8: unknown placeholder "${1}"`},
		{`a = "${notify.text}"`, "local.a", `5:24: unknown placeholder "${notify.text}"`},
		{`a = "${port.web}"`, "local.a", "5:24: run.command[1]: ${port.web}: the app declares no such port"},
		{`a = "${host.name}"`, `local.a == "h1" ? 1 : 2`, "5:24: this value holds a placeholder"},
		{`a = "3"`, `local.a == 3 ? 1 : 2`, "5:35: a string never equals a number"},
		{`a = { A = 1, "A" = 2 }`, "1", `2:14: "A" is set twice`},
		{`a = { A = 1 }`, "local.a.B", "5:31: unsupported attribute"},
		{`a = [1]`, `"${local.a}"`, "5:27: a list or a map cannot stand in a string"},
		{`a = null`, "local.a", "5:24: null is not a value"},
		{`a = 1 / 0`, "local.a", "2:5: the number is out of range, or was divided by zero"},
		{`a = "yes" ? 1 : 2`, "local.a", "2:5: incorrect condition type"},
		{`a = upper("x")`, "local.a", "2:5: a file has no loops or functions"},
		{`a = [for x in [1] : x]`, "local.a", "2:5: a file has no loops or functions"},
	} {
		_, err := Parse("f.hcl", []byte("locals {\n"+c.locals+"\n}\n"+appWithWords(c.words)))
		if e, ok := err.(*Error); !ok || len(e.Problems) != 1 || !strings.HasPrefix(err.Error(), "f.hcl:"+c.want) {
			t.Errorf("%s: got %v, want only %s", c.locals, err, c.want)
		}
	}
}

// chainOfLocals returns n locals after the first. In next, @ stands for the local before.
func chainOfLocals(first, next string, n int) string {
	text := "a0 = " + first + "\n"
	for i := range n {
		text += fmt.Sprintf("a%d = %s\n", i+1, strings.ReplaceAll(next, "@", fmt.Sprint("local.a", i)))
	}
	return text
}

func TestExpansionIsRefusedBeforeItCostsMuch(t *testing.T) {
	const tooLarge, outOfRange = "add more than 1048576 bytes", "out of range"
	list := func(n int) string { return "[" + strings.Repeat("1,", n) + "]" }
	for name, c := range map[string]struct{ locals, want string }{
		"strings double": {chainOfLocals(`"ab"`, `"${@}${@}"`, 90), tooLarge},
		"lists double":   {chainOfLocals(`[]`, `[@, @]`, 90), tooLarge},
		"maps double":    {chainOfLocals(`{}`, `{ a = @, b = @ }`, 90), tooLarge},
		"keys repeat":    {chainOfLocals(`{ "`+strings.Repeat("k", 100_000)+`" = 1 }`, `[@, @]`, 8), tooLarge},
		"one wide string": {
			`a = "` + strings.Repeat("x", 100_000) + "\"\nb = \"" + strings.Repeat("${local.a}", 5000) + `"`, tooLarge,
		},
		"deep lists":     {chainOfLocals(`1`, `[[[[[[[[[[@]]]]]]]]]]`, 90), tooLarge},
		"long chain":     {chainOfLocals(`1`, `@`, 2000), "in a row"},
		"squares":        {chainOfLocals(`10`, `@ * @`, 90), outOfRange},
		"huge operand":   {`a = "1e600000000" % 7`, outOfRange},
		"huge key":       {"a = {}\nb = local.a[1e600000000]", outOfRange},
		"huge index":     {"a = [1]\nb = local.a[(\"1e600000000\")]", outOfRange},
		"large branch":   {"a = true ? " + list(20_000) + " : []", "more than 1000 items"},
		"many branches":  {chainOfLocals(`1`, "false ? "+list(900)+" : []", 50), tooLarge},
		"loops in loops": {"a = " + list(1000) + "\nb = [for x in local.a : [for y in local.a : [for z in local.a : z]]]", "no loops"},
		"operators":      {"a = " + strings.Repeat("1 + ", 6000) + "1", "more than 5000 operators"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Parse("f.hcl", []byte("locals {\n"+c.locals+"\n}\n"))
		runtime.ReadMemStats(&after)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %.300v, want %s", name, err, c.want)
		}
		if used := (after.TotalAlloc - before.TotalAlloc) >> 20; used > 300 {
			t.Errorf("%s: allocated %d MiB", name, used)
		}
	}
}

// FuzzExpression: an expression gives a valid declaration or a well-formed error, directly and through a local.
func FuzzExpression(f *testing.F) {
	for _, s := range []string{
		`local.prod ? local.flags : ["x"]`, `"${local.url}$${a}\u0000"`, `{ (var.n) = null }[2]`, `-(var.n % 0) / 1e9`, `local.env == {} || !true`,
		`true ? null : [local.sizes]`, `[1, "a"].0`,
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, e string) {
		for _, src := range []string{appWithWords(e), "locals {\nx = " + e + "\n}\n" + appWithWords("local.x")} {
			if in, err := Parse("f.hcl", []byte(src+sharedLocals)); err != nil {
				checkMessage(t, err)
			} else if _, err := Print(in); err != nil && !strings.Contains(err.Error(), "JSON can") {
				t.Fatal(err)
			}
		}
	})
}
