package hcl

import (
	"bytes"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
)

// template joins the parts of a quoted string. The only interpolations are
// placeholders; they become the text that they were written as.
func (f *faults) template(parts []hclsyntax.Expression) (string, bool) {
	check := intent.CheckPlaceholder
	if f.placeholders != nil {
		check = f.placeholders
	}
	var out, text strings.Builder // text holds the literal parts since the last placeholder
	escape := escape
	for _, part := range parts {
		switch part := part.(type) {
		case filledText:
			text.WriteString(part.text)
			escape = intent.Literal // it makes no exception for a doubled name
		case *hclsyntax.LiteralValueExpr:
			if part.Val.IsNull() || part.Val.Type() != cty.String {
				f.addf(part.Range(), "unexpected ${%s}; write the value itself, or $${ for a literal ${", f.written(part.Range()))
				return "", false
			}
			text.WriteString(f.spelled(part))
		case *hclsyntax.ScopeTraversalExpr:
			name := f.traversalText(part.Traversal)
			if err := check(name); err != nil {
				f.addf(part.Range(), "%v", err)
				return "", false
			}
			out.WriteString(escape(text.String()) + "${" + name + "}")
			text.Reset()
		default:
			f.addf(part.Range(), "%v", check(f.written(part.Range())))
			return "", false
		}
	}
	return out.String() + escape(text.String()), true
}

// spelled returns the text of a string literal. HCL composes accents; a literal with \u escapes
// keeps the characters that it spells.
func (f *faults) spelled(e *hclsyntax.LiteralValueExpr) string {
	if src := f.written(e.Range()); strings.Contains(src, `\u`) || strings.Contains(src, `\U`) {
		text, _ := hclsyntax.ParseStringLiteralToken(hclsyntax.Token{Type: hclsyntax.TokenQuotedLit, Bytes: []byte(src)})
		if cty.NormalizeString(text) == e.Val.AsString() {
			return text
		}
	}
	return e.Val.AsString()
}

// opening matches "${", and the name and brace after it if there are any.
var opening = regexp.MustCompile(`\$\{(?:[a-z0-9.-]+\})?`)

// escape marks each "${" in the literal text of a string, which was written $${, so that the
// host does not fill it in.
func escape(text string) string {
	return opening.ReplaceAllStringFunc(text, func(match string) string {
		if doubled(strings.TrimSuffix(match[len("${"):], "}")) {
			return match
		}
		return intent.Literal(match)
	})
}

// doubled reports whether $${name} is a placeholder in spite of the escape. HCL cannot parse
// some names that begin with a digit, and earlier releases printed $${state.dir}.
func doubled(name string) bool {
	ref, _, ok := intent.ParseReference(name)
	if _, port := ref.Split(); ok && port[0] <= '9' {
		return true // app.db.80.host has the form of a reference to a copy
	}
	return intent.CheckPlaceholder(name) == nil && (name == intent.PlaceholderStateDir || !placeholder.MatchString("${"+name+"}"))
}

// unescape undoes escape, for expressions: the host fills nothing into them.
func unescape(s string) string { return strings.ReplaceAll(s, intent.LiteralOpen, "${") }

// each applies change to a list of expressions, and returns a new list.
func each(list []string, change func(string) string) (out []string) {
	for _, s := range list {
		out = append(out, change(s))
	}
	return out
}

// plainInterpolation refuses an interpolation that is more than a name, such as a shell's
// ${HOME:-/tmp}: the parser would blame its operators. tokens begins with the "${".
func (f *faults) plainInterpolation(tokens hclsyntax.Tokens) bool {
	end := 1 // the last token is the end of the file; #A} is a comment
	for slices.Contains(inName, tokens[end].Type) && !bytes.Contains(tokens[end].Bytes, []byte("}")) {
		end++
	}
	if tokens[end].Type == hclsyntax.TokenTemplateSeqEnd {
		return true
	}
	name, _, closed := bytes.Cut(f.src[tokens[0].Range.End.Byte:], []byte("}"))
	err := intent.CheckPlaceholder(string(name))
	if !closed || err == nil {
		return true // the parser reports it
	}
	f.addf(tokens[1].Range, "%v", err)
	return false
}

var inName = []hclsyntax.TokenType{hclsyntax.TokenIdent, hclsyntax.TokenDot, hclsyntax.TokenNumberLit, hclsyntax.TokenNewline, hclsyntax.TokenComment}
