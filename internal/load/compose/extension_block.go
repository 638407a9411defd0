package compose

import (
	"errors"
	"reflect"
	"strings"

	hclv2 "github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/lib/fields"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// This file translates a YAML mapping below x-ganglion to the equivalent HCL block and decodes that, so that YAML and
// HCL accept the same values.

// generatedHCL is generated HCL text, with the YAML entry that each line comes from.
type generatedHCL struct {
	lines   []string
	sources []*model.Node
}

// decodeBlock decodes a YAML mapping into the struct of an HCL block, and reports whether it succeeded. It records each
// error as a fatal finding.
func decodeBlock[T any](p *project, n *model.Node, into *T) bool {
	var text generatedHCL
	text.addEntries(n, reflect.TypeFor[T]())
	for _, e := range text.sources {
		if e.Key != "env" && p.holdsPassword(e) { // env is skipped, because BackupTarget.Validate rejects credentials there
			p.fail(e.Pos, "%s: %s has a password from a variable, which readers of the mesh would see; %s", n.Key, e.Key, passwordAdvice(e.Key))
			return false
		}
	}

	refused, ok := errors.AsType[*hcl.Error](hcl.DecodeBlock([]byte(strings.Join(text.lines, "\n")), into))
	if ok {
		for _, problem := range refused.Problems {
			p.fail(text.sources[min(problem.Line, len(text.sources))-1].Pos, "%s: %s", n.Key, problem.Why)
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

func (h *generatedHCL) addLine(from *model.Node, text string) {
	h.lines, h.sources = append(h.lines, text), append(h.sources, from)
}

// addEntries appends one HCL attribute or block for each entry of a YAML mapping. The struct type determines the syntax. The
// keys and value types were already validated when the Compose file was loaded.
func (h *generatedHCL) addEntries(n *model.Node, structType reflect.Type) {
	for _, f := range fields.Of(structType) {
		e := n.Get(f.Key)
		switch {
		case e == nil, f.Label:
		case structType == reflect.TypeFor[intent.Reflex]() && f.Key == "act":
			h.addLine(e, f.Key+" = "+actionList(e))
		case f.Block != nil:
			header := &model.Node{Pos: e.Pos, Key: e.Key}
			h.addLine(header, f.Key+" {")
			h.addEntries(e, f.Block)
			h.addLine(header, "}")
		case structType == reflect.TypeFor[intent.Notify]() && f.Key == "body": // the body may have placeholders, which must not be escaped
			h.addLine(e, f.Key+" = "+strings.ReplaceAll(hclString(e.Text), "$${", "${"))
		case structType.Field(f.Index).Type == reflect.TypeFor[*bool]():
			h.addLine(e, f.Key+" = "+hclValue(e, reflect.Bool))
		default:
			h.addLine(e, f.Key+" = "+hclValue(e, structType.Field(f.Index).Type.Kind()))
		}
	}
}

// actionList returns the actions of a reflex as an HCL list. Each item is a call, as in restart("cache"), and not a string.
func actionList(n *model.Node) string {
	var calls []string
	for _, item := range n.Items {
		call := item.Text
		if _, problems := hclsyntax.ParseExpression([]byte(call), "", hclv2.InitialPos); problems.HasErrors() || strings.ContainsAny(call, "\r\n") {
			// Quote a malformed call. Otherwise a stray "]" or newline could break the generated HCL, and the error would
			// point to the wrong line.
			call = hclString(call)
		}
		calls = append(calls, call)
	}
	return "[" + strings.Join(calls, ", ") + "]"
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
