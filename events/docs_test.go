package events

import (
	"cmp"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"reflect"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite EVENTS.md")

const docsHead = `# Events

Generated from the structs of this package; ` + "`go test ./events -run TestEventReferenceMatchesTheEventTypes -update`" + ` regenerates it.

Each event is one CloudEvents 1.0 message in structured JSON. On NATS it is published on the subject shown, with the headers
` + "`Content-Type: application/cloudevents+json`" + `, ` + "`Nats-Msg-Id`" +
	` (its ` + "`id`" + `, by which a JetStream stream drops what it has already) and ` +
	"`Ganglion-Age-Ms`" + ` (since it was recorded, by its host's clock, when it was published); ` + "`ganglion events`" + ` prints the same JSON, a line an event.

| attribute | |
|---|---|
%s
Integers of CloudEvents end at 2,147,483,647. Above that ` + "`revision`" + ` and ` +
	"`seq`" + ` are absent; ` + "`fullrevision`" + ` and ` + "`fullseq`" + ` always hold
the same values as strings, except in events that the first release recorded.

Attributes that a later version adds are to be ignored by readers that do not know them. Data above %d KiB is replaced by
` + "`{\"omitted_bytes\": N}`" + `. An event may arrive more than once: ` + "`id`" +
	` identifies duplicates. A gap in ` + "`seq`" + ` of one ` + "`source`" + ` on NATS can be filled with
` + "`ganglion events --since`" + `; a gap there too means evicted or damaged records, or ` + "`dropped`" + ` says why.

A subscriber [without credentials](../docs/reference/events.md#without-credentials) gets no text that may hold a secret. The tables say
in italics what it gets instead.
`

// withoutLogin describes each value of the tag "show".
var withoutLogin = map[string]string{
	"login":    " *(without a login: a placeholder)*",
	"sentence": " *(without a login: a general sentence)*",
	"verb":     " *(without a login: no arguments)*",
	"outcome":  " *(without a login: ok or failed)*",
	"numbers":  " *(without a login: only numbers and booleans)*",
}

// EVENTS.md matches the code.
func TestEventReferenceMatchesTheEventTypes(t *testing.T) {
	docs := structDocs(t)
	var b strings.Builder
	var attrs strings.Builder
	for _, f := range docs["Event"].fields {
		fmt.Fprintf(&attrs, "| `%s` | %s |\n", f.name, strings.ReplaceAll(cmp.Or(f.doc, "as CloudEvents says"), "<", `\<`))
	}
	fmt.Fprintf(&b, docsHead, attrs.String(), MaxData>>10)
	area := ""
	for _, k := range Catalogue() {
		if k.Area() != area {
			area = k.Area()
			fmt.Fprintf(&b, "\n## %s\n\nNATS subject `ganglion.<mesh>.%s.<what>`, attribute `subject` = `%s`.\n\n| event | when | data |\n|---|---|---|\n",
				area, named(k.Subject, "."), named(k.Subject, "/"))
		}
		name := reflect.TypeOf(k.New()).Elem().Name()
		d := docs[name]
		_, when, ok := strings.Cut(d.doc, name+": ")
		if !ok {
			t.Errorf("the comment of %s does not start with %q", name, name+": ")
		}
		var fields []string
		for _, f := range d.fields {
			if f.doc == "" {
				t.Errorf("%s.%s has no comment", name, f.name)
			}
			fields = append(fields, fmt.Sprintf("`%s` %s: %s%s", f.name, f.typ, f.doc, withoutLogin[f.show]))
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", k.Type, strings.TrimSpace(when), strings.Join(fields, "<br>"))
	}
	if *update {
		if err := os.WriteFile("EVENTS.md", []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile("EVENTS.md")
	if err != nil || string(got) != b.String() {
		t.Errorf("EVENTS.md is not what the code says (%v); run go test ./events -run TestEventReferenceMatchesTheEventTypes -update", err)
	}
}

// named writes the stars of a subject form as the names they stand for.
func named(form, sep string) string {
	names := map[string][]string{"host": {"<host>"}, "app": {"<app>", "<n>"}, "rollout": {"<app>"}, "release": {"<project>"}, "reflex": {"<rule>", "<host>"},
		"leader": {"<host>"}, "intent": {"<name>"}, "freeze": {"<host>"}, "mesh": {"<setting>"}, "user": {"<name>", "<host>"}}
	area, _, _ := strings.Cut(form, "/")
	return area + sep + strings.Join(names[area], sep)
}

type fieldDoc struct{ name, typ, doc, show string }

type structDoc struct {
	doc    string
	fields []fieldDoc
}

// structDocs reads the comments of the package's structs.
func structDocs(t *testing.T) map[string]structDoc {
	t.Helper()
	out := map[string]structDoc{}
	for _, file := range []string{"event.go", "fields_host.go", "fields_app.go", "fields_mesh.go"} {
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range f.Decls {
			g, ok := decl.(*ast.GenDecl)
			if !ok || g.Tok != token.TYPE {
				continue
			}
			spec := g.Specs[0].(*ast.TypeSpec)
			if st, ok := spec.Type.(*ast.StructType); ok {
				out[spec.Name.Name] = structDoc{doc: strings.Join(strings.Fields(g.Doc.Text()), " "), fields: fieldDocs(st)}
			}
		}
	}
	return out
}

func fieldDocs(st *ast.StructType) (out []fieldDoc) {
	for _, f := range st.Fields.List {
		tag := reflect.StructTag(strings.Trim(f.Tag.Value, "`"))
		name, _, _ := strings.Cut(tag.Get("json"), ",")
		out = append(out, fieldDoc{name: name, typ: jsonType(f.Type), doc: strings.TrimSpace(f.Comment.Text()), show: tag.Get("show")})
	}
	return out
}

func jsonType(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.StarExpr:
		return jsonType(e.X) + " or null"
	case *ast.ArrayType:
		return "list of " + jsonType(e.Elt)
	case *ast.MapType:
		return "map of " + jsonType(e.Value)
	case *ast.SelectorExpr:
		return "any"
	case *ast.Ident:
		switch e.Name {
		case "string", "bool":
			return e.Name
		}
	}
	return "number"
}
