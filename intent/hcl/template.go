package hcl

import (
	"bytes"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// joinTemplate joins the parts of a quoted string. Only placeholders may be interpolated, and they are kept as ${NAME}.
func (f *sourceFile) joinTemplate(parts []hclsyntax.Expression) (string, bool) {
	check := f.placeholderCheck()
	var out, text strings.Builder // text holds the literal parts since the last placeholder
	for _, part := range parts {
		switch part := part.(type) {
		case *hclsyntax.LiteralValueExpr:
			if part.Val.IsNull() || part.Val.Type() != cty.String {
				f.addf(part.Range(), "unexpected ${%s}; write the value itself, or $${ for a literal ${", f.sourceText(part.Range()))
				return "", false
			}
			text.WriteString(f.literalText(part))
		case *hclsyntax.ScopeTraversalExpr:
			name := f.traversalText(part.Traversal)
			if err := check(name); err != nil {
				f.addf(part.Range(), "%v", err)
				return "", false
			}
			out.WriteString(escape(text.String()) + "${" + name + "}")
			text.Reset()
		default:
			f.addf(part.Range(), "%v", check(f.sourceText(part.Range())))
			return "", false
		}
	}
	return out.String() + escape(text.String()), true
}

// placeholderCheck returns the check for the names of placeholders in the attribute that is being decoded.
func (f *sourceFile) placeholderCheck() func(name string) error {
	if f.checkPlaceholder != nil {
		return f.checkPlaceholder
	}
	return syntax.CheckPlaceholder
}

// literalText returns the text of a string literal. HCL normalizes Unicode to NFC; for a literal with \u escapes,
// literalText keeps the exact characters.
func (f *sourceFile) literalText(e *hclsyntax.LiteralValueExpr) string {
	if src := f.sourceText(e.Range()); strings.Contains(src, `\u`) || strings.Contains(src, `\U`) {
		text, _ := hclsyntax.ParseStringLiteralToken(hclsyntax.Token{Type: hclsyntax.TokenQuotedLit, Bytes: []byte(src)})
		if cty.NormalizeString(text) == e.Val.AsString() {
			return text
		}
	}
	return e.Val.AsString()
}

// placeholderOpening matches "${", and the name and brace after it if there are any.
var placeholderOpening = lazyregexp.New(`\$\{(?:[a-z0-9.-]+\})?`)

// escape converts each "${" in the literal text of a string, which the file wrote as $${, to syntax.LiteralOpen, so
// that the host does not fill it in.
func escape(text string) string {
	return placeholderOpening().ReplaceAllStringFunc(text, func(match string) string {
		if mustExpandEvenIfEscaped(strings.TrimSuffix(match[len("${"):], "}")) {
			return match
		}
		return intent.Literal(match)
	})
}

// mustExpandEvenIfEscaped reports whether $${name}, which normally means literal text, must be read as a placeholder.
// There are two such cases. HCL cannot parse names such as port.8080x, so they can only be written escaped. And files
// printed by older releases contain $${state.dir}.
func mustExpandEvenIfEscaped(placeholder string) bool {
	ref, _, ok := syntax.ParseReference(placeholder)
	if _, port := ref.Split(); ok && port[0] <= '9' {
		return true // parsablePlaceholder would mistake the port in app.db.80.host for a copy number
	}
	return syntax.CheckPlaceholder(placeholder) == nil && (placeholder == syntax.PlaceholderStateDir || !parsablePlaceholder().MatchString("${"+placeholder+"}"))
}

// unescape turns each syntax.LiteralOpen back into "${". It is used for text such as CEL expressions, in which placeholders
// are never expanded.
func unescape(s string) string { return strings.ReplaceAll(s, syntax.LiteralOpen, "${") }

// mapStrings returns a new list with the callback's result for each element.
func mapStrings(list []string, transform func(string) string) (out []string) {
	for _, s := range list {
		out = append(out, transform(s))
	}
	return out
}

// checkInterpolation refuses an interpolation that is more than a name and uses no variable or local, such as a shell's
// ${HOME:-/tmp}, for which the parser's message would not help. It reports whether parsing may go on. tokens begins with the "${".
func (f *sourceFile) checkInterpolation(tokens hclsyntax.Tokens) bool {
	if !f.checkQualifiedPlaceholder(tokens) {
		return false
	}
	end := 1 // the loop stops at EOF at the latest; a comment token such as #A} may hide the "}"
	for slices.Contains(nameTokens, tokens[end].Type) && !bytes.Contains(tokens[end].Bytes, []byte("}")) {
		end++
	}
	isQualified := tokens[end].Type == hclsyntax.TokenOBrack && tokens[end+1].Type == hclsyntax.TokenOQuote // as in app["prod/db"]
	if tokens[end].Type == hclsyntax.TokenTemplateSeqEnd || isQualified || mentionsNamedValue(tokens[1:]) {
		return true
	}
	name, _, closed := bytes.Cut(f.src[tokens[0].Range.End.Byte:], []byte("}"))
	err := syntax.CheckPlaceholder(string(name))
	if !closed || err == nil {
		return true // leave the error to the HCL parser
	}
	f.addf(tokens[1].Range, "%v", err)
	return false
}

// mentionsNamedValue reports whether "var." or "local." occurs before the next interpolation begins or ends.
func mentionsNamedValue(tokens hclsyntax.Tokens) bool {
	for i, t := range tokens {
		switch {
		case t.Type == hclsyntax.TokenTemplateSeqEnd, t.Type == hclsyntax.TokenTemplateInterp:
			return false
		case t.Type == hclsyntax.TokenIdent && isNamedValueRoot(string(t.Bytes)) && tokens[i+1].Type == hclsyntax.TokenDot:
			return true
		}
	}
	return false
}

var nameTokens = []hclsyntax.TokenType{hclsyntax.TokenIdent, hclsyntax.TokenDot, hclsyntax.TokenNumberLit, hclsyntax.TokenNewline, hclsyntax.TokenComment}
