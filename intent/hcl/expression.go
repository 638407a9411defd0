package hcl

import (
	"fmt"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

const noLoops = "a file has no loops or functions; use the Go form for those"

// evaluate returns the value of an expression, which the library computes. After a problem the value is unknown.
func (f filler) evaluate(e hclsyntax.Expression) cty.Value {
	if f.failures >= maxFailures || f.bytesLeft < 0 {
		return cty.DynamicVal
	}

	p := &preparation{filler: f}
	prepared := p.prepare(e)
	v, diags := cty.DynamicVal, p.refusal
	if diags == nil && !p.lacksValue {
		v, diags = prepared.Value(nil)
	}
	switch {
	case f.bytesLeft < 0 && !p.lacksValue: // diags may lack this problem, because a condition ignores those of its other branch
		f.addf(e.Range(), "variables and locals add more than %d bytes; use shorter values, or fewer", maxFile)
	case diags.HasErrors() && diags[0].Summary == "":
		f.addf(*diags[0].Subject, "%s", diags[0].Detail)
	case diags.HasErrors():
		f.addDiagnostics(diags[:1])
	case v.IsWhollyKnown():
		return v
	case !p.lacksValue:
		f.addf(e.Range(), "the expression has no value; check both branches of its conditions")
	}
	f.failures++
	return cty.DynamicVal
}

// refusef returns a problem that this package has found. Unlike those of the library, it has no summary.
func refusef(at hcl.Range, format string, args ...any) hcl.Diagnostics {
	return hcl.Diagnostics{{Severity: hcl.DiagError, Detail: fmt.Sprintf(format, args...), Subject: &at}}
}

// preparation makes one expression ready for the library. It encodes strings and placeholders, resolves names, and adds the
// checks that bound the evaluation. It changes the syntax tree in place.
type preparation struct {
	filler
	refusal    hcl.Diagnostics // the first problem
	lacksValue bool            // the expression uses a variable or local whose problem is already recorded
}

func (p *preparation) prepare(e hclsyntax.Expression) hclsyntax.Expression {
	if p.refusal != nil {
		return e
	}
	switch e := e.(type) {
	case *hclsyntax.LiteralValueExpr:
		if e.Val.Type() == cty.Number {
			e.Val = numberAsWritten(p.sourceText(e.Range()))
		}
	case *hclsyntax.TemplateExpr:
		for i, part := range e.Parts {
			e.Parts[i] = p.preparePart(part)
		}
	case *hclsyntax.TemplateWrapExpr:
		return &hclsyntax.TemplateExpr{Parts: []hclsyntax.Expression{p.preparePart(e.Wrapped)}, SrcRange: e.SrcRange}
	case *hclsyntax.ScopeTraversalExpr:
		return p.resolve(e)
	case *hclsyntax.RelativeTraversalExpr:
		p.checkKeys(e.Traversal)
		e.Source = p.prepare(e.Source)
	case *hclsyntax.IndexExpr:
		e.Collection, e.Key = p.prepare(e.Collection), checked{p.prepare(e.Key), checkOperand}
	case *hclsyntax.TupleConsExpr:
		for i, item := range e.Exprs {
			e.Exprs[i] = p.prepare(item)
		}
	case *hclsyntax.ObjectConsExpr:
		p.prepareObject(e)
	case *hclsyntax.ParenthesesExpr:
		e.Expression = p.prepare(e.Expression)
	case *hclsyntax.ConditionalExpr:
		e.Condition = checked{p.prepare(e.Condition), checkOperand}
		e.TrueResult, e.FalseResult = checked{p.prepare(e.TrueResult), p.checkBranch}, checked{p.prepare(e.FalseResult), p.checkBranch}
	case *hclsyntax.UnaryOpExpr:
		if isNegativeNumber(e) {
			return &hclsyntax.LiteralValueExpr{Val: numberAsWritten("-" + p.sourceText(e.Val.Range())), SrcRange: e.SrcRange}
		}
		e.Val = checked{p.prepare(e.Val), checkOperand}
	case *hclsyntax.BinaryOpExpr:
		left, right := operandChecks(e.Op)
		e.LHS, e.RHS = checked{p.prepare(e.LHS), left}, checked{p.prepare(e.RHS), right}
		return checked{e, checkMagnitude}
	default:
		p.refusal = refusef(e.Range(), noLoops)
	}
	return e
}

// preparePart prepares a part of a quoted string: text, a placeholder, or an expression with a variable or a local.
func (p *preparation) preparePart(part hclsyntax.Expression) hclsyntax.Expression {
	if p.refusal != nil || usesNamedValue(part) {
		return checked{p.prepare(part), checkStringPart}
	}

	var encoded string
	if e, ok := part.(*hclsyntax.LiteralValueExpr); ok && e.Val.Type() == cty.String {
		encoded = encodeLiteral(p.literalText(e))
	} else {
		name := p.sourceText(part.Range())
		if e, ok := part.(*hclsyntax.ScopeTraversalExpr); ok {
			name = p.traversalText(e.Traversal)
		}
		// The decoder checks later whether the attribute that gets the value allows this placeholder.
		if err := syntax.CheckPlaceholder(name); err != nil && syntax.CheckNotifyPlaceholder(name) != nil && syntax.CheckBodyPlaceholder(name) != nil {
			p.refusal = refusef(part.Range(), "%v", err)
		}
		encoded = encodePlaceholder(name)
	}
	return &hclsyntax.LiteralValueExpr{Val: cty.StringVal(encoded), SrcRange: part.Range()}
}

// prepareObject refuses a key that is set twice, for which the library would silently take the last value.
func (p *preparation) prepareObject(e *hclsyntax.ObjectConsExpr) {
	seen := map[string]bool{}
	checkKey := func(key cty.Value) error {
		if key.Type() != cty.String || key.IsNull() {
			return checkOperand(key)
		}
		if seen[key.AsString()] {
			return fmt.Errorf("%s is set twice", quoteForMessage(key.AsString()))
		}
		seen[key.AsString()] = true
		return nil
	}

	for i, item := range e.Items {
		if key, ok := item.KeyExpr.(*hclsyntax.ObjectConsKeyExpr); ok && hcl.ExprAsKeyword(key) == "" {
			item.KeyExpr = p.prepare(key.Wrapped)
		}
		e.Items[i] = hclsyntax.ObjectConsItem{KeyExpr: checked{item.KeyExpr, checkKey}, ValueExpr: p.prepare(item.ValueExpr)}
	}
}

// resolve replaces the var.NAME or local.NAME at the beginning of a traversal by its value.
func (p *preparation) resolve(e *hclsyntax.ScopeTraversalExpr) hclsyntax.Expression {
	root, name, ok := namedValue(e.Traversal)
	if !ok {
		p.refusal = refusef(e.Range(), "unexpected %s; a string stands in quotes", p.traversalText(e.Traversal))
		return e
	}

	var v cty.Value
	if v, p.refusal = p.lookUp(root, name, e.Range()); p.refusal == nil {
		p.lacksValue = p.lacksValue || !v.IsKnown()
		p.checkKeys(e.Traversal)
	}
	source := &hclsyntax.LiteralValueExpr{Val: v, SrcRange: e.SrcRange}
	return checked{&hclsyntax.RelativeTraversalExpr{Source: source, Traversal: e.Traversal[2:], SrcRange: e.SrcRange}, p.charge}
}

// checkKeys checks the constant keys of a traversal, as in local.sizes["large"].
func (p *preparation) checkKeys(t hcl.Traversal) {
	for _, step := range t {
		if index, ok := step.(hcl.TraverseIndex); ok {
			if err := checkMagnitude(index.Key); err != nil {
				p.refusal = refusef(index.SrcRange, "%v", err)
			}
		}
	}
}
