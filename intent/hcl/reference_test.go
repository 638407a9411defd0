package hcl

import (
	"cmp"
	"flag"
	"fmt"
	"go/ast"
	goparser "go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/fields"
	"github.com/ganglion-mesh/ganglion/internal/testkit/docstest"
)

var update = flag.Bool("update", false, "write docs/fields.md")

// blockPages has the page that explains a block, by the key of the block.
var blockPages = map[string]string{
	"app": "apps", "build": "images", "volume": "data", "mount": "data", "mirror": "backups", "backup": "backups",
	"secret": "secrets", "update": "updates", "file": "app-files", "network": "network", "route": "ingress",
	"reflex": "reflexes/README", "sense": "reflexes/senses", "backup_target": "reference/backups", "ingress": "ingress",
	"dns_hook": "certificates", "notify": "notify", "host": "hosts",
}

// TestReferencePageMatchesTheCode describes each field by its type and its comment in package intent. The comment
// must name the default that Normalize fills in.
func TestReferencePageMatchesTheCode(t *testing.T) {
	var in intent.Intents
	addBlocks(reflect.ValueOf(&in).Elem())
	in.Apps[0].Checks[0].Type = intent.CheckHTTP // has all defaults

	r := reference{t: t, comments: map[string]string{}, constants: map[string]string{}, paths: map[reflect.Type]string{}}
	r.readSources()
	in = in.Normalize()
	in.Apps[0].Sandbox = &intent.Sandbox{} // Normalize removes an empty one
	r.blocksOf("", reflect.ValueOf(in))
	docstest.Section(t, "fields.md", "fields", r.text.String(), *update)
}

// addBlocks gives a struct one empty block of each kind, at every depth.
func addBlocks(v reflect.Value) {
	_, blocks := splitFields(v.Type(), "")
	for _, f := range blocks {
		one, field := reflect.New(f.Block).Elem(), v.Field(f.Index)
		addBlocks(one)
		switch field.Kind() {
		case reflect.Map:
			field.Set(reflect.MakeMap(field.Type()))
			field.SetMapIndex(reflect.ValueOf(""), one)
		case reflect.Slice:
			field.Set(reflect.Append(field, one))
		case reflect.Pointer:
			field.Set(one.Addr())
		default:
			field.Set(one)
		}
	}
}

// addedBlock returns the block that addBlocks has put into a field.
func addedBlock(field reflect.Value) reflect.Value {
	if isLabelled(field) {
		for _, one := range field.Seq2() {
			return one
		}
	}
	return reflect.Indirect(field)
}

type reference struct {
	t         *testing.T
	comments  map[string]string       // by TYPE.FIELD
	constants map[string]string       // literals, by name
	paths     map[reflect.Type]string // of the section that lists the fields of a block
	text      strings.Builder
}

func (r *reference) readSources() {
	files, _ := filepath.Glob("../*.go")
	for _, name := range append(files, "../../internal/spec/syntax/limits.go", "../../internal/spec/syntax/image.go") {
		file, err := goparser.ParseFile(token.NewFileSet(), name, nil, goparser.ParseComments)
		if err != nil {
			r.t.Fatal(err)
		}
		ast.FileExports(file)
		for node := range ast.Preorder(file) {
			switch spec := node.(type) {
			case *ast.ValueSpec:
				for i, value := range spec.Values {
					if literal, ok := value.(*ast.BasicLit); ok {
						r.constants[spec.Names[i].Name] = literal.Value
					}
				}
			case *ast.TypeSpec:
				if s, ok := spec.Type.(*ast.StructType); ok {
					for _, f := range s.Fields.List {
						for _, name := range f.Names {
							r.comments[spec.Name.Name+"."+name.Name] = cmp.Or(f.Comment.Text(), f.Doc.Text())
						}
					}
				}
			}
		}
	}
}

// blocksOf writes a section for each block in v.
func (r *reference) blocksOf(prefix string, v reflect.Value) {
	_, blocks := splitFields(v.Type(), "")
	for _, f := range blocks {
		r.paths[f.Block] = cmp.Or(r.paths[f.Block], prefix+f.Key)
	}
	for _, f := range blocks {
		path, level, form := prefix+f.Key, "###", f.Key
		if prefix == "" {
			level = "##"
		}
		if isLabelled(v.Field(f.Index)) {
			form += ` "…"`
		}
		fmt.Fprintf(&r.text, "\n%s %s\n\n`%s {}`", level, path, form)
		if meaning := r.meaning(v.Type(), f); meaning != "" {
			r.text.WriteString(": " + meaning)
		}
		if first := r.paths[f.Block]; first != path {
			fmt.Fprintf(&r.text, ". See [%s](#%s).\n", first, strings.ReplaceAll(first, ".", ""))
			continue
		}
		if page := blockPages[f.Key]; page != "" {
			fmt.Fprintf(&r.text, ". See [%s](%[1]s.md).", page)
		}
		r.text.WriteString("\n\n")
		one := addedBlock(v.Field(f.Index))
		r.attributesOf(one)
		r.blocksOf(path+".", one)
	}
}

func (r *reference) attributesOf(v reflect.Value) {
	attrs, _ := splitFields(v.Type(), keyOrders[v.Type()].listed)
	for _, f := range attrs {
		field, meaning := v.Type().Field(f.Index), r.meaning(v.Type(), f)
		words := strings.FieldsFunc(meaning, func(c rune) bool { return strings.ContainsRune(" ,;", c) })
		if meaning == "" {
			r.t.Errorf("%s.%s needs a comment, which becomes its line in docs/fields.md", v.Type(), field.Name)
		} else if f.IsSet(v) {
			value := fmt.Sprint(reflect.Indirect(v.Field(f.Index)))
			if !slices.Contains(words, value) && !strings.Contains(meaning, `"`+value+`"`) {
				r.t.Errorf("the comment of %s.%s lacks its default, %s", v.Type(), field.Name, value)
			}
		}
		kind := writtenAs(field.Type)
		if f.Image {
			kind += ", image"
		}
		fmt.Fprintf(&r.text, "- `%s` (%s): %s\n", f.Key, kind, meaning)
	}
}

// codeWords finds quoted values, placeholders, and words that may be names in Go.
var codeWords = regexp.MustCompile(`"[^"]*"|\$\{[^}]*\}|\b[A-Z]\w+`)

// meaning returns the comment of a field in the terms of HCL: other fields by their keys, and constants by
// their values.
func (r *reference) meaning(of reflect.Type, f fields.Field) string {
	name := of.Field(f.Index).Name
	text := strings.Join(strings.Fields(r.comments[of.Name()+"."+name]), " ")
	text = regexp.MustCompile(`^`+name+` (is |are )?|\.$`).ReplaceAllString(text, "")
	return codeWords.ReplaceAllStringFunc(text, func(word string) string {
		if other, ok := of.FieldByName(word); ok {
			return "`" + fields.Of(of)[other.Index[0]].Key + "`"
		}
		if r.constants[word] != "" || !token.IsIdentifier(word) {
			return "`" + cmp.Or(r.constants[word], word) + "`"
		}
		return word
	})
}

// writtenAs names a type for the author of a file.
func writtenAs(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return writtenAs(t.Elem())
	case t == reflect.TypeFor[intent.Duration]():
		return "duration"
	case t == reflect.TypeFor[intent.Bytes]():
		return "size"
	case kind == reflect.Slice, t == reflect.TypeFor[intent.Clients]():
		return "list"
	case kind == reflect.String, kind == reflect.Bool, kind == reflect.Map:
		return kind.String()
	}
	return "number"
}
