package compose

import (
	"errors"
	"reflect"
	"strings"

	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/fields"
)

// This file reads a mapping below x-ganglion as the block of HCL that it stands for, so that both
// take the same values.

// blockText is a block of HCL, with the entry from which each line comes.
type blockText struct {
	lines []string
	from  []*model.Node
}

// decode reads a mapping into the struct of a block, and reports whether that has succeeded.
func decode[T any](p *project, n *model.Node, into *T) bool {
	var text blockText
	text.add(n, reflect.TypeFor[T]())
	for _, e := range text.from {
		if e.Key != "env" && p.holdsPassword(e) { // the validation of a target knows which variables are credentials
			p.fail(e.Pos, "%s: %s has a password from a variable, which readers of the mesh would see; %s", n.Key, e.Key, passwordAdvice(e.Key))
			return false
		}
	}
	refused, ok := errors.AsType[*hcl.Error](hcl.DecodeBlock([]byte(strings.Join(text.lines, "\n")), into))
	if ok {
		for _, problem := range refused.Problems {
			p.fail(text.from[min(problem.Line, len(text.from))-1].Pos, "%s: %s", n.Key, problem.Why)
		}
	}
	return !ok
}

func (p *project) holdsPassword(n *model.Node) bool {
	for _, e := range n.All() {
		if p.hasPassword(e) && e.Key != "env" {
			return true
		}
	}
	return p.hasPassword(n)
}

func passwordAdvice(key string) string {
	switch key {
	case "command", "restore":
		return `let a shell of the container read it, as in [sh, -c, 'mariadb-dump -p"$$PASSWORD" shop']`
	case "url":
		return "store the address with ganglion secret set NAME, and write url_secret: NAME"
	}
	return "store it with ganglion secret set NAME, and write the name of that secret"
}

func (b *blockText) line(from *model.Node, text string) {
	b.lines, b.from = append(b.lines, text), append(b.from, from)
}

// add writes the entries of a mapping. Package model has checked their keys and their forms.
func (b *blockText) add(n *model.Node, t reflect.Type) {
	for _, f := range fields.Of(t) {
		e := n.Get(f.Key)
		switch {
		case e == nil, f.Label:
		case f.Block != nil:
			header := &model.Node{Pos: e.Pos, Key: e.Key}
			b.line(header, f.Key+" {")
			b.add(e, f.Block)
			b.line(header, "}")
		case t == reflect.TypeFor[intent.Notify]() && f.Key == "body": // it has placeholders
			b.line(e, f.Key+" = "+strings.ReplaceAll(hclString(e.Text), "$${", "${"))
		case t.Field(f.Index).Type == reflect.TypeFor[*bool]():
			b.line(e, f.Key+" = "+hclValue(e, reflect.Bool))
		default:
			b.line(e, f.Key+" = "+hclValue(e, t.Field(f.Index).Type.Kind()))
		}
	}
}

func hclValue(n *model.Node, kind reflect.Kind) string {
	var list []string
	switch kind {
	case reflect.Bool:
		return n.Text
	case reflect.Slice:
		for _, item := range n.Items {
			list = append(list, hclString(item.Text))
		}
		return "[" + strings.Join(list, ", ") + "]"
	case reflect.Map:
		for _, e := range n.Entries {
			list = append(list, hclString(e.Key)+" = "+hclString(e.Text))
		}
		return "{" + strings.Join(list, ", ") + "}"
	}
	return hclString(n.Text)
}

func hclString(text string) string {
	return string(hclwrite.TokensForValue(cty.StringVal(text)).Bytes())
}
