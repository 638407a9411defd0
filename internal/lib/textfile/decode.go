package textfile

import (
	"bytes"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

var windowsLineEnd = lazyregexp.New(`\r+\n`)

// Decode returns b without a byte-order mark and with LF line ends. UTF-16 with a mark, which PowerShell writes, becomes
// UTF-8. Input that is not valid text gives bytes that are not UTF-8, for the parser to refuse.
func Decode(b []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), b) // these transformers never fail
	if !utf8.Valid(b) {
		// The decoder writes U+FFFD for damaged UTF-16. A parser would accept that character, even in a password.
		text = bytes.ReplaceAll(text, []byte("\ufffd"), []byte("\xff"))
	}

	if !bytes.Contains(text, []byte("\n")) {
		return bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	return windowsLineEnd().ReplaceAllLiteral(text, []byte("\n"))
}
