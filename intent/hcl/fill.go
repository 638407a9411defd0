package hcl

import (
	"maps"
	"slices"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
)

// filler replaces the computed expressions in the syntax tree of one file by their values, so that the decoder sees only
// plain values. A replacement keeps the range of its expression, so that problems are reported there.
type filler struct {
	*sourceFile
	*scope
}

// computedText is the syntax node of a computed string or number. Its text has the form of package intent.
type computedText struct {
	*hclsyntax.LiteralValueExpr
	text string
}

// fillBody fills in the attributes of a body, and of the blocks in it.
func (f filler) fillBody(body *hclsyntax.Body) {
	for _, name := range slices.Sorted(maps.Keys(body.Attributes)) {
		body.Attributes[name].Expr = f.fill(body.Attributes[name].Expr)
	}
	for _, b := range body.Blocks {
		if b.Type == "app" {
			delete(f.renamed, "secret") // secret and route labels are local to an app, so reset their mappings
			delete(f.renamed, "route")
			f.renameBlocks(b.Body)
		}
		if b.Type != "variable" && b.Type != "locals" {
			f.fillBody(b.Body)
		}
	}
}

// fill returns e with values in place of its computed parts. The items of a list, a map or an action are filled one by one,
// so that each keeps its position.
func (f filler) fill(e hclsyntax.Expression) hclsyntax.Expression {
	if isComputed(e) {
		return f.syntaxOf(f.evaluate(e), e.Range())
	}
	switch e := e.(type) {
	case *hclsyntax.TemplateExpr:
		for _, part := range e.Parts {
			f.renamePart(part)
		}
	case *hclsyntax.TemplateWrapExpr:
		f.renamePart(e.Wrapped)
	case *hclsyntax.TupleConsExpr:
		e.Exprs = f.fillList(e.Exprs)
	case *hclsyntax.FunctionCallExpr:
		e.Args = f.fillList(e.Args)
	case *hclsyntax.ObjectConsExpr:
		for i, item := range e.Items {
			if key, ok := item.KeyExpr.(*hclsyntax.ObjectConsKeyExpr); ok {
				key.Wrapped = f.fill(key.Wrapped)
			}
			e.Items[i].ValueExpr = f.fill(item.ValueExpr)
		}
	}
	return e
}

// isComputed reports whether e must be evaluated as a whole before the decoder can read it.
func isComputed(e hclsyntax.Expression) bool {
	switch e := e.(type) {
	case *hclsyntax.LiteralValueExpr, *hclsyntax.TupleConsExpr, *hclsyntax.ObjectConsExpr, *hclsyntax.FunctionCallExpr:
		return false
	case *hclsyntax.TemplateExpr, *hclsyntax.TemplateWrapExpr, *hclsyntax.ScopeTraversalExpr:
		return usesNamedValue(e)
	case *hclsyntax.UnaryOpExpr:
		return !isNegativeNumber(e)
	}
	return true
}

// fillList fills in the items of a list. A computed list is replaced by its items.
func (f filler) fillList(list []hclsyntax.Expression) (out []hclsyntax.Expression) {
	for _, e := range list {
		if filled := f.fill(e); filled != e {
			out = appendItems(out, filled)
		} else {
			out = append(out, e)
		}
	}
	return out
}

// appendItems appends e, or its items if it is a list.
func appendItems(list []hclsyntax.Expression, e hclsyntax.Expression) []hclsyntax.Expression {
	if inner, ok := e.(*hclsyntax.TupleConsExpr); ok {
		return append(list, inner.Exprs...)
	}
	return append(list, e)
}

// syntaxOf returns a value as a syntax node with the given range.
func (f filler) syntaxOf(v cty.Value, at hcl.Range) hclsyntax.Expression {
	literal := &hclsyntax.LiteralValueExpr{Val: v, SrcRange: at}
	switch t := v.Type(); {
	case !v.IsKnown(): // the problem is recorded, and nothing will be decoded
		return computedText{literal, ""}
	case v.IsNull(), t == cty.Bool:
		return literal
	case t == cty.Number:
		return computedText{literal, numberText(v.AsBigFloat())}
	case t == cty.String && (v.AsString() == "true" || v.AsString() == "false"): // a variable without a default can set a flag
		return &hclsyntax.LiteralValueExpr{Val: cty.BoolVal(v.AsString() == "true"), SrcRange: at}
	case t == cty.String:
		return computedText{literal, decodeText(v.AsString(), f.renamePlaceholder)}
	case t.IsObjectType(), t.IsMapType():
		object := &hclsyntax.ObjectConsExpr{SrcRange: at, OpenRange: at}
		for key, item := range v.Elements() {
			object.Items = append(object.Items, hclsyntax.ObjectConsItem{
				KeyExpr: &hclsyntax.ObjectConsKeyExpr{Wrapped: f.syntaxOf(key, at)}, ValueExpr: f.syntaxOf(item, at),
			})
		}
		return object
	}

	list := &hclsyntax.TupleConsExpr{SrcRange: at, OpenRange: at}
	for _, item := range v.Elements() {
		list.Exprs = appendItems(list.Exprs, f.syntaxOf(item, at))
	}
	return list
}
