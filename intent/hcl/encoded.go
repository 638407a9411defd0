package hcl

import (
	"math/big"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/zclconf/go-cty/cty"
	"golang.org/x/text/unicode/norm"

	"github.com/ganglion-mesh/ganglion/intent"
)

// A cty string cannot tell a placeholder from text that looks like one, and cty normalizes Unicode. So the strings of an
// expression are encoded: a placeholder, and each character that cty might change, stands between two delimiters. Joining
// or comparing encoded strings has the same result as joining or comparing the texts.
const (
	delimiter       = "\x00"
	placeholderCode = "$" // follows the first delimiter of a placeholder; a character has its number there
)

func encodePlaceholder(name string) string { return delimiter + placeholderCode + name + delimiter }

// encodeText encodes text in which nothing is a placeholder.
func encodeText(text string) string {
	var out strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		char := text[:size]
		if char == delimiter || size > 1 && (!norm.NFC.PropertiesString(char).BoundaryBefore() || !norm.NFC.IsNormalString(char)) {
			char = delimiter + strconv.Itoa(int(r)) + delimiter
		}
		out.WriteString(char)
		text = text[size:]
	}
	return out.String()
}

// encodeLiteral encodes the literal text of a string in a file. See mustExpandEvenIfEscaped for the placeholders in such text.
func encodeLiteral(text string) string {
	return placeholderOpening().ReplaceAllStringFunc(encodeText(text), func(match string) string {
		if name, closed := strings.CutSuffix(match[len("${"):], "}"); closed && mustExpandEvenIfEscaped(name) {
			return encodePlaceholder(name)
		}
		return match
	})
}

// decodeText returns an encoded string in the form of package intent, with each literal "${" escaped. rename may change the
// names of placeholders.
func decodeText(encoded string, rename func(string) string) string {
	var out, text strings.Builder // text holds the literal parts since the last placeholder
	for i, piece := range strings.Split(encoded, delimiter) {
		switch name, isPlaceholder := strings.CutPrefix(piece, placeholderCode); {
		case i%2 == 0:
			text.WriteString(piece)
		case isPlaceholder:
			out.WriteString(intent.Literal(text.String()) + "${" + rename(name) + "}")
			text.Reset()
		default:
			r, _ := strconv.Atoi(piece) // encodeText wrote it
			text.WriteRune(rune(r))
		}
	}
	return out.String() + intent.Literal(text.String())
}

// hasPlaceholder reports whether a string anywhere in v holds a placeholder.
func hasPlaceholder(v cty.Value) bool {
	for _, item := range cty.DeepValues(v) {
		if item.Type() != cty.String || item.IsNull() || !item.IsKnown() {
			continue
		}
		for i, piece := range strings.Split(item.AsString(), delimiter) {
			if i%2 == 1 && strings.HasPrefix(piece, placeholderCode) {
				return true
			}
		}
	}
	return false
}

// numberAsWritten returns the value of a number's text. A number that cty would print differently, such as the version 1.10,
// stays a string. Arithmetic converts that string.
func numberAsWritten(text string) cty.Value {
	if len(text) <= maxOperandBytes && numberForm().MatchString(text) {
		if n, err := cty.ParseNumberVal(text); err == nil && numberText(n.AsBigFloat()) == text {
			return n
		}
	}
	return cty.StringVal(encodeText(text))
}

func numberText(n *big.Float) string {
	if whole, accuracy := n.Int64(); accuracy == big.Exact { // Text is a hundred times slower
		return strconv.FormatInt(whole, 10)
	}
	return n.Text('f', -1)
}
