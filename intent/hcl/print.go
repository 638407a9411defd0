package hcl

import (
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"
	"golang.org/x/text/unicode/norm"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Print returns declarations as a file that Parse reads back unchanged. It omits default
// values. It fails if a file cannot hold a value, or Parse would refuse it.
func Print(in intent.Intents) ([]byte, error) {
	file := hclwrite.NewEmptyFile()
	plain := in.WithoutDefaults()
	section{body: file.Body(), root: true}.encode(reflect.ValueOf(plain))
	text := emptyBlock.ReplaceAll(hclwrite.Format(file.Bytes()), []byte("{}"))
	back, err := Parse("declaration", text)
	if err != nil {
		return nil, fmt.Errorf("print declaration as HCL: %w", err)
	}
	if diff := intent.Diff(plain, back); len(diff) > 0 {
		return nil, fmt.Errorf("print declaration as HCL: a file cannot hold %s of %s %s as it is; JSON can", differing(diff[0]), diff[0].Kind, diff[0].Name)
	}
	return text, nil
}

func differing(c intent.Change) string {
	if len(c.Fields) == 0 {
		return "the name"
	}
	return c.Fields[0].Path
}

// emptyBlock matches braces with nothing between them. A string has no line break.
var emptyBlock = regexp.MustCompile(`\{\n\s*\}`)

// section is a block that is being written.
type section struct {
	body *hclwrite.Body
	root bool // it is the file
}

// separate puts an empty line between two declarations.
func (s section) separate() {
	if s.root && len(s.body.Blocks()) > 0 {
		s.body.AppendNewline()
	}
}

// labelled appends a block with a label, even if the block is empty.
func (s section) labelled(kind, label string, fill func(section)) {
	s.separate()
	b := s.body.AppendNewBlock(kind, []string{label})
	for _, token := range b.BuildTokens(nil) {
		if token.Type == hclsyntax.TokenQuotedLit {
			token.Bytes = literal(label)
		}
	}
	fill(section{body: b.Body()})
}

// block appends a block, unless nothing is in it.
func (s section) block(kind string, fill func(section)) {
	b := hclwrite.NewBlock(kind, nil)
	if fill(section{body: b.Body()}); len(b.Body().Attributes())+len(b.Body().Blocks()) > 0 {
		s.body.AppendBlock(b)
	}
}

func (s section) text(name, v string) {
	if v != "" {
		s.body.SetAttributeRaw(name, quoted(v))
	}
}

func (s section) span(name string, d intent.Duration) {
	if d != 0 {
		s.text(name, d.String())
	}
}

func (s section) size(name string, n intent.Bytes) {
	if n != 0 {
		s.text(name, n.String())
	}
}

func (s section) whole(name string, n int) {
	if n != 0 {
		s.body.SetAttributeValue(name, cty.NumberIntVal(int64(n)))
	}
}

func (s section) float(name string, n float64) {
	if n != 0 {
		s.body.SetAttributeValue(name, cty.NumberFloatVal(n))
	}
}

func (s section) flag(name string, on bool) {
	if on {
		s.body.SetAttributeValue(name, cty.True)
	}
}

// wide is how many bytes of a list stand in one line.
const wide = 100

func (s section) list(name string, words []string) {
	if len(words) == 0 {
		return
	}
	var elements []hclwrite.Tokens
	size := 0
	for _, w := range words {
		q := quoted(w)
		elements, size = append(elements, q), size+len(q.Bytes())+2
	}
	if size <= wide {
		s.body.SetAttributeRaw(name, hclwrite.TokensForTuple(elements))
		return
	}
	tokens := hclwrite.Tokens{mark(hclsyntax.TokenOBrack, "["), mark(hclsyntax.TokenNewline, "\n")}
	for _, e := range elements {
		tokens = append(append(tokens, e...), mark(hclsyntax.TokenComma, ","), mark(hclsyntax.TokenNewline, "\n"))
	}
	s.body.SetAttributeRaw(name, append(tokens, mark(hclsyntax.TokenCBrack, "]")))
}

func (s section) object(name string, entries map[string]string) {
	if len(entries) == 0 {
		return
	}
	var attrs []hclwrite.ObjectAttrTokens
	for _, k := range slices.Sorted(maps.Keys(entries)) {
		attrs = append(attrs, hclwrite.ObjectAttrTokens{Name: key(k), Value: quoted(entries[k])})
	}
	s.body.SetAttributeRaw(name, hclwrite.TokensForObject(attrs))
}

// key is a key of an object. HCL takes "for" as the beginning of a loop.
func key(k string) hclwrite.Tokens {
	if hclsyntax.ValidIdentifier(k) && k != "for" && norm.NFC.IsNormalString(k) {
		return hclwrite.TokensForIdentifier(k)
	}
	return quoted(k)
}

func mark(kind hclsyntax.TokenType, text string) *hclwrite.Token {
	return &hclwrite.Token{Type: kind, Bytes: []byte(text)}
}

// placeholder matches the placeholders that HCL reads as names. It reads 0.e1 as a number.
var placeholder = regexp.MustCompile(`\$\{(copy\.n|host\.name|host\.addr|state\.dir|files\.dir|reflex\.(name|target|facts|result)|notify\.(text|title|state|mesh)|(port|secret)\.([a-z][a-z0-9-]*|[0-9]+)|secret\.[a-z][a-z0-9-]*\.value|app\.[a-z][a-z0-9-]*((\.[a-z][a-z0-9-]*){1,2}|\.(self\.[a-z][a-z0-9-]*|(0|[1-9][0-9]*)\.([a-df-z]|e[a-z])[a-z0-9-]*)(\.host|\.port)?))\}`)

// quoted is a string with its placeholders as users write them. Any other "${" stands
// escaped: a literal one, and a placeholder that must be doubled.
func quoted(s string) hclwrite.Tokens {
	var text []byte
	for s != "" {
		at := placeholder.FindStringIndex(s)
		if at == nil {
			at = []int{len(s), len(s)}
		}
		text = append(text, literal(unescape(s[:at[0]]))...)
		if n := len(text); n > 0 && at[1] > at[0] && (text[n-1] == '$' || text[n-1] == '%') {
			text = append(text[:n-1], fmt.Sprintf(`\u%04x`, text[n-1])...) // else it would escape the placeholder
		}
		text = append(text, s[at[0]:at[1]]...)
		s = s[at[1]:]
	}
	return hclwrite.Tokens{mark(hclsyntax.TokenOQuote, `"`), mark(hclsyntax.TokenQuotedLit, string(text)), mark(hclsyntax.TokenCQuote, `"`)}
}

// literal is text as it stands between quotes. HCL composes accents, so a text with a decomposed
// one is spelled with escapes, which the parser keeps.
func literal(s string) []byte {
	if norm.NFC.IsNormalString(s) {
		quoted := hclwrite.TokensForValue(cty.StringVal(s)).Bytes()
		return quoted[1 : len(quoted)-1]
	}
	var out []byte
	start := 0
	for i, r := range s {
		if r >= utf8.RuneSelf && r != utf8.RuneError {
			out = append(append(out, literal(s[start:i])...), strings.Trim(strconv.QuoteRuneToASCII(r), "'")...)
			start = i + utf8.RuneLen(r)
		}
	}
	return append(out, literal(s[start:])...)
}

// call is an action as a reflex has it: signal("web", "SIGHUP").
func call(a intent.Action) hclwrite.Tokens {
	rest := maps.Clone(a.Args)
	var words []hclwrite.Tokens
	names, known := positional[a.Op]
	for n := 1; !known || n <= len(names); n++ {
		name := strconv.Itoa(n)
		if known {
			name = names[n-1]
		}
		word, ok := rest[name]
		if !ok || a.Target == "" || a.Op == "throttle" { // whose arguments are read better by their names
			break
		}
		words = append(words, quoted(word))
		delete(rest, name)
	}
	if a.Target != "" {
		words = append([]hclwrite.Tokens{quoted(a.Target)}, words...)
	}
	if len(rest) > 0 {
		object := hclwrite.Tokens{mark(hclsyntax.TokenOBrace, "{")}
		for i, k := range slices.Sorted(maps.Keys(rest)) {
			if i > 0 {
				object = append(object, mark(hclsyntax.TokenComma, ","))
			}
			object = append(append(append(object, key(k)...), mark(hclsyntax.TokenEqual, "=")), quoted(rest[k])...)
		}
		words = append(words, append(object, mark(hclsyntax.TokenCBrace, "}")))
	}
	return hclwrite.TokensForFunctionCall(a.Op, words...)
}
