package hcl

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"
	"golang.org/x/text/unicode/norm"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// Print returns declarations as a file that Parse reads back unchanged. It omits default
// values. It fails if a file cannot hold a value, or Parse would refuse a declaration. The limits of one file do not apply to
// the whole text, which may be that of a mesh.
func Print(in intent.Intents) ([]byte, error) {
	var blocks [][]byte
	for _, one := range singleDeclarations(in) {
		text, err := printOne(one)
		if err != nil {
			return nil, err
		}
		blocks = append(blocks, text)
	}
	return bytes.Join(blocks, []byte("\n")), nil
}

// singleDeclarations returns an Intents for each declaration, in the order of a file.
func singleDeclarations(in intent.Intents) (list []intent.Intents) {
	add := func(field int, value reflect.Value) {
		var one intent.Intents
		reflect.ValueOf(&one).Elem().Field(field).Set(value)
		list = append(list, one)
	}
	all := reflect.ValueOf(in)
	_, kinds := splitFields(all.Type(), keyOrders[all.Type()].printed)
	for _, kind := range kinds {
		if field := all.Field(kind.Index); field.Kind() == reflect.Slice {
			for n := range field.Len() {
				add(kind.Index, field.Slice(n, n+1))
			}
		} else if !field.IsZero() {
			add(kind.Index, field)
		}
	}
	return list
}

// printOne prints one declaration, and checks that Parse reads it back.
func printOne(in intent.Intents) ([]byte, error) {
	file := hclwrite.NewEmptyFile()
	plain := in.WithoutDefaults()
	blockWriter{body: file.Body()}.encode(reflect.ValueOf(plain))
	text := emptyBlock().ReplaceAll(hclwrite.Format(file.Bytes()), []byte("{}"))

	back, err := Parse("declaration", text)
	if err != nil {
		return nil, fmt.Errorf("print declaration as HCL: %w", err)
	}
	if diff := intent.Diff(plain, back); len(diff) > 0 {
		return nil, fmt.Errorf("print declaration as HCL: a file cannot hold %s of %s %s as it is; JSON can", differingField(diff[0]), diff[0].Kind, diff[0].Name)
	}
	return text, nil
}

func differingField(c intent.Change) string {
	if len(c.Fields) == 0 {
		return "the name"
	}
	return c.Fields[0].Path
}

// emptyBlock matches braces with only a line break between them. It cannot match within a string, where line breaks are
// escaped.
var emptyBlock = lazyregexp.New(`\{\n\s*\}`)

// blockWriter writes the attributes and child blocks of one HCL block.
type blockWriter struct {
	body *hclwrite.Body
}

// writeLabelledBlock appends a block with a label, even if the block is empty.
func (bw blockWriter) writeLabelledBlock(kind, label string, fill func(blockWriter)) {
	b := bw.body.AppendNewBlock(kind, []string{label})
	for _, token := range b.BuildTokens(nil) {
		if token.Type == hclsyntax.TokenQuotedLit {
			token.Bytes = escapeLiteral(label)
		}
	}
	fill(blockWriter{body: b.Body()})
}

// writeBlock appends a block without a label, unless fill leaves it empty.
func (bw blockWriter) writeBlock(kind string, fill func(blockWriter)) {
	b := hclwrite.NewBlock(kind, nil)
	if fill(blockWriter{body: b.Body()}); len(b.Body().Attributes())+len(b.Body().Blocks()) > 0 {
		bw.body.AppendBlock(b)
	}
}

func (bw blockWriter) writeString(name, v string) {
	if v != "" {
		bw.body.SetAttributeRaw(name, quotedTokens(v))
	}
}

func (bw blockWriter) writeDuration(name string, d intent.Duration) {
	if d != 0 {
		bw.writeString(name, d.String())
	}
}

func (bw blockWriter) writeSize(name string, n intent.Bytes) {
	if n != 0 {
		bw.writeString(name, n.String())
	}
}

func (bw blockWriter) writeInt(name string, n int) {
	if n != 0 {
		bw.body.SetAttributeValue(name, cty.NumberIntVal(int64(n)))
	}
}

func (bw blockWriter) writeFloat(name string, n float64) {
	if n != 0 {
		bw.body.SetAttributeValue(name, cty.NumberFloatVal(n))
	}
}

func (bw blockWriter) writeFlag(name string, on bool) {
	if on {
		bw.body.SetAttributeValue(name, cty.True)
	}
}

// maxInlineList is the most bytes of a list that are printed on one line.
const maxInlineList = 100

func (bw blockWriter) writeList(name string, words []string) {
	if len(words) == 0 {
		return
	}

	var elements []hclwrite.Tokens
	size := 0
	for _, w := range words {
		q := quotedTokens(w)
		elements, size = append(elements, q), size+len(q.Bytes())+2
	}
	if size <= maxInlineList {
		bw.body.SetAttributeRaw(name, hclwrite.TokensForTuple(elements))
		return
	}

	tokens := hclwrite.Tokens{newToken(hclsyntax.TokenOBrack, "["), newToken(hclsyntax.TokenNewline, "\n")}
	for _, e := range elements {
		tokens = append(append(tokens, e...), newToken(hclsyntax.TokenComma, ","), newToken(hclsyntax.TokenNewline, "\n"))
	}
	bw.body.SetAttributeRaw(name, append(tokens, newToken(hclsyntax.TokenCBrack, "]")))
}

func (bw blockWriter) writeObject(name string, entries map[string]string) {
	if len(entries) == 0 {
		return
	}
	var attrs []hclwrite.ObjectAttrTokens
	for _, k := range slices.Sorted(maps.Keys(entries)) {
		attrs = append(attrs, hclwrite.ObjectAttrTokens{Name: objectKey(k), Value: quotedTokens(entries[k])})
	}
	bw.body.SetAttributeRaw(name, hclwrite.TokensForObject(attrs))
}

// objectKey returns the tokens for a key of an object. It quotes "for", which HCL would take for the beginning of a loop.
func objectKey(k string) hclwrite.Tokens {
	if hclsyntax.ValidIdentifier(k) && k != "for" && norm.NFC.IsNormalString(k) {
		return hclwrite.TokensForIdentifier(k)
	}
	return quotedTokens(k)
}

func newToken(kind hclsyntax.TokenType, text string) *hclwrite.Token {
	return &hclwrite.Token{Type: kind, Bytes: []byte(text)}
}

// parsablePlaceholder matches the placeholders that HCL can parse as dotted names. It excludes forms such as 0.e1,
// which HCL reads as a number.
var parsablePlaceholder = lazyregexp.New(`\$\{((app|secret)\.[a-z0-9_-]*/[a-z0-9.-]+|copy\.n|host\.name|host\.addr|state\.dir|files\.dir|reflex\.(name|target|facts|result)|notify\.(text|title|state|mesh)|(port|secret)\.([a-z][a-z0-9-]*|[0-9]+)|secret\.[a-z][a-z0-9-]*\.value|app\.[a-z][a-z0-9-]*((\.[a-z][a-z0-9-]*){1,2}|\.(self\.[a-z][a-z0-9-]*|(0|[1-9][0-9]*)\.([a-df-z]|e[a-z])[a-z0-9-]*)(\.host|\.port)?))\}`)

// quotedTokens returns s as a quoted HCL string. Placeholders such as ${port.http} are written unchanged. A literal "${" is
// escaped as "$${". The same escape is used for the few placeholders whose names are not valid HCL syntax.
func quotedTokens(s string) hclwrite.Tokens {
	var text []byte
	for s != "" {
		at := parsablePlaceholder().FindStringIndex(s)
		if at == nil {
			at = []int{len(s), len(s)}
		}
		text = append(text, escapeLiteral(unescape(s[:at[0]]))...)
		if n := len(text); n > 0 && at[1] > at[0] && (text[n-1] == '$' || text[n-1] == '%') {
			text = append(text[:n-1], fmt.Sprintf(`\u%04x`, text[n-1])...) // a $ or % right before the placeholder would escape it
		}
		placeholder := s[at[0]:at[1]]
		if strings.Contains(placeholder, "/") {
			placeholder = "${" + bracketQualifiedName(placeholder[len("${"):len(placeholder)-1]) + "}"
		}
		text = append(text, placeholder...)
		s = s[at[1]:]
	}
	return hclwrite.Tokens{newToken(hclsyntax.TokenOQuote, `"`), newToken(hclsyntax.TokenQuotedLit, string(text)), newToken(hclsyntax.TokenCQuote, `"`)}
}

// escapeLiteral escapes s for use between HCL quotes. HCL normalizes Unicode to NFC, so a text with a decomposed accent
// is written with \u escapes, which the parser keeps.
func escapeLiteral(s string) []byte {
	if norm.NFC.IsNormalString(s) {
		quoted := hclwrite.TokensForValue(cty.StringVal(s)).Bytes()
		return quoted[1 : len(quoted)-1]
	}
	var out []byte
	start := 0
	for i, r := range s {
		if r >= utf8.RuneSelf && r != utf8.RuneError {
			out = append(append(out, escapeLiteral(s[start:i])...), strings.Trim(strconv.QuoteRuneToASCII(r), "'")...)
			start = i + utf8.RuneLen(r)
		}
	}
	return append(out, escapeLiteral(s[start:])...)
}

func (s blockWriter) writeActions(r intent.Reflex) {
	var steps []hclwrite.Tokens
	for _, list := range spec.ActLists(r) {
		var calls []hclwrite.Tokens
		for _, a := range list {
			calls = append(calls, actionTokens(a))
		}
		if len(calls) > 1 {
			calls[0] = hclwrite.TokensForTuple(calls)
		}
		steps = append(steps, calls[0])
	}
	s.body.SetAttributeRaw("act", hclwrite.TokensForTuple(steps))
}

// actionTokens returns an action in the call syntax of a reflex: signal("web", "SIGHUP").
func actionTokens(a intent.Action) hclwrite.Tokens {
	rest := maps.Clone(a.Args)
	var words []hclwrite.Tokens
	names, known := positionalArgs[a.Op]
	for n := 1; !known || n <= len(names); n++ {
		name := strconv.Itoa(n)
		if known {
			name = names[n-1]
		}
		word, ok := rest[name]
		if !ok || a.Target == "" || a.Op == "throttle" { // throttle's arguments are clearer with their names
			break
		}
		words = append(words, quotedTokens(word))
		delete(rest, name)
	}
	if a.Target != "" {
		words = append([]hclwrite.Tokens{quotedTokens(a.Target)}, words...)
	}

	// The remaining arguments go by name into a final object.
	if len(rest) > 0 {
		object := hclwrite.Tokens{newToken(hclsyntax.TokenOBrace, "{")}
		for i, k := range slices.Sorted(maps.Keys(rest)) {
			if i > 0 {
				object = append(object, newToken(hclsyntax.TokenComma, ","))
			}
			object = append(append(append(object, objectKey(k)...), newToken(hclsyntax.TokenEqual, "=")), quotedTokens(rest[k])...)
		}
		words = append(words, append(object, newToken(hclsyntax.TokenCBrace, "}")))
	}
	return hclwrite.TokensForFunctionCall(a.Op, words...)
}
