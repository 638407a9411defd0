package hcl

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// block is one HCL block that is being decoded into a struct. The blocks within an app or a top-level reflex share
// fieldRanges, which maps the path of each field to its position in the file. The paths are relative to that app or
// reflex.
type block struct {
	*sourceFile
	fieldRanges     map[string]hcl.Range
	path            string    // the key of this block in fieldRanges; "" for the app or reflex itself
	header          hcl.Range // the position of the block's type and labels
	name            string    // the text of the block's label, if it has one
	label           hcl.Range
	problemsAtStart int // how many problems the file had when decoding of this block began
	attrs           hcl.Attributes
	children        hcl.Blocks
}

// readBody splits body into attributes and child blocks. It refuses names that are in neither list, and suggests a
// similar one. labelled lists the block types that take a label.
func (b *block) readBody(body hcl.Body, attrs, blocks []string, labelled ...string) {
	b.problemsAtStart = len(b.problems)

	schema := &hcl.BodySchema{}
	for _, a := range attrs {
		schema.Attributes = append(schema.Attributes, hcl.AttributeSchema{Name: a})
	}
	for _, t := range blocks {
		header := hcl.BlockHeaderSchema{Type: t}
		for _, l := range labelled {
			if l == t {
				header.LabelNames = []string{"name"}
			}
		}
		schema.Blocks = append(schema.Blocks, header)
	}

	content, diags := body.Content(schema)
	diags = b.explainKeysOfOtherTools(body, diags, slices.Contains(blocks, "app"))
	for _, d := range diags {
		if strings.HasPrefix(d.Summary, "Unsupported ") && !strings.Contains(d.Detail, "Did you mean") {
			d.Detail += " This place takes " + strings.Join(slices.Concat(attrs, blocks), ", ") + "."
		}
	}
	b.addDiagnostics(diags)

	b.attrs, b.children = content.Attributes, content.Blocks
	for name, a := range b.attrs {
		b.fieldRanges[b.fieldPath(name)] = a.Expr.Range()
	}
}

// fieldPath returns the path of an attribute of b.
func (b *block) fieldPath(name string) string {
	if b.path == "" {
		return name
	}
	return b.path + "." + name
}

// newChild returns a block for decoding raw, which is nested in b, and records its position under path.
func (b *block) newChild(raw *hcl.Block, path string) *block {
	c := &block{sourceFile: b.sourceFile, fieldRanges: b.fieldRanges, path: path, header: raw.DefRange}
	c.label = raw.TypeRange
	if len(raw.Labels) > 0 {
		c.name, c.label = raw.Labels[0], raw.LabelRanges[0]
	}
	if _, taken := b.fieldRanges[path]; !taken {
		b.fieldRanges[path] = c.label
	}
	return c
}

// decodeSingleBlock decodes the child block of this type, if there is one, and refuses a second.
func (b *block) decodeSingleBlock(kind string, decode func(*block, hcl.Body)) {
	var first *hcl.Block
	for _, raw := range b.children.OfType(kind) {
		if first != nil {
			b.addf(raw.DefRange, "a second %s block; the first is at line %d", kind, first.DefRange.Start.Line)
			continue
		}
		first = raw
		decode(b.newChild(raw, b.fieldPath(kind)), raw.Body)
	}
}

// decodeBlocksByLabel decodes the child blocks of one type, whose labels are unique keys within the named field. It refuses a
// duplicate label.
func (b *block) decodeBlocksByLabel(kind, field string, decode func(*block, hcl.Body)) {
	seen := make(map[string]hcl.Range)
	for _, raw := range b.children.OfType(kind) {
		c := b.newChild(raw, b.fieldPath(field)+"."+syntax.FieldKey(raw.Labels[0]))
		claimName(b.sourceFile, seen, kind, c.name, c.label)
		decode(c, raw.Body)
	}
}

// decodeRepeatedBlocks decodes the child blocks of one type, which become the elements of the list field.
func (b *block) decodeRepeatedBlocks(kind, field string, decode func(*block, hcl.Body)) {
	for i, raw := range b.children.OfType(kind) {
		decode(b.newChild(raw, b.fieldPath(field)+"["+strconv.Itoa(i)+"]"), raw.Body)
	}
}

// topBlock is a top-level block, such as an app or a reflex, with its body. It has fieldRanges of its own.
type topBlock struct {
	*block
	body hcl.Body
}

// topBlocks returns the top-level blocks of one type.
func (b *block) topBlocks(kind string) []topBlock {
	var out []topBlock
	for _, raw := range b.children.OfType(kind) {
		c := b.newChild(raw, "")
		c.fieldRanges = map[string]hcl.Range{"": raw.DefRange, "name": c.label}
		out = append(out, topBlock{c, raw.Body})
	}
	return out
}

// hasFailed reports whether a problem was recorded since decoding of this block began.
func (b *block) hasFailed() bool { return len(b.problems) > b.problemsAtStart }

// rangeOf returns the position of the field with this path. For an omitted field it returns that of the nearest
// enclosing block.
func (b *block) rangeOf(path string) hcl.Range {
	for path != "" {
		if at, ok := b.fieldRanges[path]; ok {
			return at
		}
		path = path[:max(strings.LastIndexAny(path, ".["), 0)]
	}
	return b.fieldRanges[""]
}

// listExamples has sample list elements for error messages, by the name of the attribute.
var listExamples = map[string]string{"act": `restart("web")`, "after": `"db"`}

// listElements returns the elements of a list attribute, and records their positions.
func (b *block) listElements(name string) []hclsyntax.Expression {
	a := b.attrs[name]
	if a == nil {
		return nil
	}
	list, ok := a.Expr.(*hclsyntax.TupleConsExpr)
	if !ok {
		b.addf(a.Expr.Range(), "%s is a list, as in %s = [%s]", name, name, cmp.Or(listExamples[name], `"a", "b"`))
		return nil
	}
	for i, e := range list.Exprs {
		b.fieldRanges[b.fieldPath(name)+"["+strconv.Itoa(i)+"]"] = e.Range()
	}
	return list.Exprs
}
