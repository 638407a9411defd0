package hcl

import (
	"encoding"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// scalarText returns the text of a string (with its placeholders unfilled), a number or a boolean. It records a problem
// for any other expression.
func (f *sourceFile) scalarText(e hclsyntax.Expression) (string, bool) {
	switch e := e.(type) {
	case *hclsyntax.TemplateExpr:
		return f.joinTemplate(e.Parts)
	case *hclsyntax.TemplateWrapExpr:
		return f.joinTemplate([]hclsyntax.Expression{e.Wrapped})
	case *hclsyntax.LiteralValueExpr:
		return f.literalValueText(e)
	case computedText:
		if _, err := syntax.ExpandWith(e.text, f.placeholderCheck(), func(string) (string, error) { return "", nil }); err != nil {
			f.addf(e.Range(), "%v", err)
			return "", false
		}
		return e.text, true
	case *hclsyntax.UnaryOpExpr:
		if isNegativeNumber(e) {
			return "-" + f.sourceText(e.Val.Range()), true
		}
	case *hclsyntax.ScopeTraversalExpr:
		f.addf(e.Range(), "unexpected %s; a string stands in quotes", f.traversalText(e.Traversal))
		return "", false
	}
	f.addf(e.Range(), "want a plain value here: a string, a number, true or false")
	return "", false
}

func isNegativeNumber(e *hclsyntax.UnaryOpExpr) bool {
	literal, ok := e.Val.(*hclsyntax.LiteralValueExpr)
	return ok && e.Op == hclsyntax.OpNegate && literal.Val.Type() == cty.Number
}

func (f *sourceFile) literalValueText(e *hclsyntax.LiteralValueExpr) (string, bool) {
	v := e.Val
	switch {
	case v.IsNull() || !v.IsKnown():
		f.addf(e.Range(), "null is not a value; leave the attribute out")
	case v.Type() == cty.String:
		return v.AsString(), true
	case v.Type() == cty.Bool:
		return strconv.FormatBool(v.True()), true
	case v.Type() == cty.Number:
		return f.sourceText(e.Range()), true // keeps "1.10" as written
	default:
		f.addf(e.Range(), "want a plain value here")
	}
	return "", false
}

// sourceText returns the text of the file in a range.
func (f *sourceFile) sourceText(at hcl.Range) string {
	if !at.CanSliceBytes(f.src) {
		return ""
	}
	return string(at.SliceBytes(f.src))
}

// traversalText returns a dotted name as the file has it: port.http, host.name.
func (f *sourceFile) traversalText(t hcl.Traversal) string {
	var out strings.Builder
	for _, step := range t {
		switch step := step.(type) {
		case hcl.TraverseRoot:
			out.WriteString(step.Name)
		case hcl.TraverseAttr:
			out.WriteString("." + step.Name)
		case hcl.TraverseIndex:
			// HCL parses port.080 as an index, so take its text from the source. A real index such as port["x"] is not a
			// valid placeholder.
			if name := f.sourceText(step.SrcRange); strings.HasPrefix(name, ".") {
				out.WriteString(name)
			} else if name, ok := qualifiedKey(step.Key); ok {
				out.WriteString("." + name)
			} else {
				out.WriteString("[…]")
			}
		default:
			out.WriteString("[…]")
		}
	}
	return out.String()
}

// decodeString decodes the named attribute as a string. It does nothing if the attribute is absent.
func (b *block) decodeString(name string, into *string) {
	if a := b.attrs[name]; a != nil {
		if s, ok := b.scalarText(a.Expr.(hclsyntax.Expression)); ok {
			*into = s
		}
	}
}

// decodeText decodes an attribute whose type parses itself from text: a duration or a size.
func (b *block) decodeText(name string, into encoding.TextUnmarshaler) {
	a := b.attrs[name]
	if a == nil {
		return
	}
	s, ok := b.scalarText(a.Expr.(hclsyntax.Expression))
	if !ok {
		return
	}
	if err := into.UnmarshalText([]byte(s)); err != nil {
		b.addf(a.Expr.Range(), "%s: %v", name, err)
	}
}

// decodeNonZeroDuration decodes a duration whose default is not zero. In the structs zero means omitted, so a written
// zero is refused instead of becoming the default.
func (b *block) decodeNonZeroDuration(name string, into *intent.Duration) {
	b.decodeText(name, into)
	if a := b.attrs[name]; a != nil && *into == 0 && !b.hasFailed() {
		b.addf(a.Expr.Range(), "%s: zero means the default; write 1ms for the shortest", name)
	}
}

// normalizeDurationAfter rewrites the duration that follows sep in s to Go's units, as 1d to 24h, because older
// releases read only those. Other text stays as it is.
func normalizeDurationAfter(sep, s string) string {
	head, span, found := strings.Cut(s, sep)
	if _, err := time.ParseDuration(span); !found || err == nil {
		return s
	}
	var d intent.Duration
	if d.UnmarshalText([]byte(span)) != nil {
		return s
	}
	return head + sep + d.String()
}

// decodeInt decodes an integer attribute. If positive is set, it refuses a written zero, which would mean the default.
func (b *block) decodeInt(name string, into *int, positive bool) {
	a := b.attrs[name]
	if a == nil {
		return
	}
	s, ok := b.scalarText(a.Expr.(hclsyntax.Expression))
	if !ok {
		return
	}
	n, err := strconv.Atoi(s)
	switch {
	case err != nil:
		b.addf(a.Expr.Range(), "%s: %s is not a whole number", name, quoteForMessage(s))
	case n == 0 && positive:
		b.addf(a.Expr.Range(), "%s: must be at least 1", name)
	default:
		*into = n
	}
}

func (b *block) decodeFloat(name string, into *float64) {
	a := b.attrs[name]
	if a == nil {
		return
	}
	s, ok := b.scalarText(a.Expr.(hclsyntax.Expression))
	if !ok {
		return
	}
	v, err := strconv.ParseFloat(s, 64)
	if err != nil {
		hint := ""
		if milli, err := strconv.Atoi(strings.TrimSuffix(s, "m")); err == nil { // Kubernetes millicores, such as 500m
			hint = fmt.Sprintf("; write %s = %g", name, float64(milli)/1000)
		}
		b.addf(a.Expr.Range(), "%s: %s is not a number%s", name, quoteForMessage(s), hint)
		return
	}
	*into = v
}

// decodeBool decodes true or false, and reports whether the attribute is present and valid.
func (b *block) decodeBool(name string, into *bool) bool {
	a := b.attrs[name]
	if a == nil {
		return false
	}
	if e, ok := a.Expr.(*hclsyntax.LiteralValueExpr); ok && e.Val.Type() == cty.Bool && !e.Val.IsNull() {
		*into = e.Val.True()
		return true
	}
	b.addf(a.Expr.Range(), "%s is true or false, without quotes", name)
	return false
}

func (b *block) decodeStrings(name string, into *[]string) {
	for _, e := range b.listElements(name) {
		s, ok := b.scalarText(e)
		if !ok {
			return
		}
		*into = append(*into, s)
	}
}

// decodeStringMap decodes an attribute of the form { KEY = "value" }.
func (b *block) decodeStringMap(name string, into *map[string]string) {
	a := b.attrs[name]
	if a == nil {
		return
	}
	object, ok := a.Expr.(*hclsyntax.ObjectConsExpr)
	if !ok {
		b.addf(a.Expr.Range(), "%s is a map, as in %s = { KEY = \"value\" }", name, name)
		return
	}
	*into = b.decodeObject(object, b.fieldPath(name))
}

// decodeObject decodes the entries of { KEY = "value" }, and records their positions under path.
func (b *block) decodeObject(object *hclsyntax.ObjectConsExpr, path string) map[string]string {
	out := make(map[string]string, len(object.Items))
	for _, item := range object.Items {
		key := hcl.ExprAsKeyword(item.KeyExpr)
		if key == "" {
			wrapped, ok := item.KeyExpr.(*hclsyntax.ObjectConsKeyExpr)
			if !ok {
				continue
			}
			if key, ok = b.scalarText(wrapped.Wrapped); !ok {
				continue
			}
		}

		if _, twice := out[key]; twice {
			b.addf(item.KeyExpr.Range(), "%s is set twice", quoteForMessage(key))
			continue
		}
		b.fieldRanges[path+"."+syntax.FieldKey(key)] = item.KeyExpr.Range()
		if value, ok := b.scalarText(item.ValueExpr); ok {
			out[key] = value
		}
	}
	return out
}

// quoteForMessage quotes and shortens a piece of the file for a message.
func quoteForMessage(s string) string { return `"` + syntax.FieldKey(s) + `"` }
