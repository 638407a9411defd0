package hcl

import (
	"strconv"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
)

// decodeStatusCodes decodes one HTTP status code, or a list of them.
func (b *block) decodeStatusCodes(name string, into *[]int) {
	a := b.attrs[name]
	if a == nil {
		return
	}
	list := []hclsyntax.Expression{a.Expr.(hclsyntax.Expression)}
	if _, ok := a.Expr.(*hclsyntax.TupleConsExpr); ok {
		list = b.listElements(name)
	}
	for _, e := range list {
		s, ok := b.scalarText(e)
		if !ok {
			return
		}
		code, err := strconv.Atoi(s)
		if err != nil {
			b.addf(e.Range(), "%s: %s is not a status code; list each, as in %s = [200, 401]", name, quoteForMessage(s), name)
			return
		}
		*into = append(*into, code)
	}
}

// writeStatusCodes writes a list of HTTP status codes.
func (bw blockWriter) writeStatusCodes(name string, codes []int) {
	if len(codes) == 0 {
		return
	}
	values := make([]cty.Value, len(codes))
	for i, code := range codes {
		values[i] = cty.NumberIntVal(int64(code))
	}
	bw.body.SetAttributeValue(name, cty.TupleVal(values))
}
