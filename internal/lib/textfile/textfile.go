// Package textfile normalises the encodings and line ends of text files, and describes invisible characters for error
// messages.
package textfile

import (
	"bytes"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

const bom = "\ufeff"

// Hidden reports whether a file name begins with a dot. Such files are skipped, because macOS and Emacs leave ._web.hcl
// and .#web.hcl beside web.hcl.
func Hidden(name string) bool { return strings.HasPrefix(name, ".") }

// IsHCL reports whether a directory entry is a *.hcl file that is not hidden.
func IsHCL(e fs.DirEntry) bool {
	return strings.EqualFold(filepath.Ext(e.Name()), ".hcl") && !e.IsDir() && !Hidden(e.Name())
}

// DescribeUnexpectedChar returns an error message, with a remedy, for the character at the start of b, which a parser has refused.
// It returns "" for visible ASCII.
func DescribeUnexpectedChar(b []byte) string {
	r, size := utf8.DecodeRune(b)
	what, remedy := "an invisible character", "remove it"
	switch {
	case size == 0, r > ' ' && r < unicode.MaxASCII:
		return ""
	case r == utf8.RuneError && size == 1:
		return fmt.Sprintf("the byte 0x%02X is not UTF-8; save the file as UTF-8", b[0])
	case r == 0:
		what, remedy = "a zero byte", "save the file as UTF-8"
	case r == '\r':
		what = "a carriage return"
	case r == '\ufeff':
		what = "a byte-order mark"
	case r == '\u00a0', r == '\u202f':
		what, remedy = "a non-breaking space", "write a plain space"
	case unicode.Is(unicode.Zs, r):
		what, remedy = "a typographic space", "write a plain space"
	case unicode.Is(unicode.Quotation_Mark, r):
		what, remedy = "a typographic quote", "write a straight quote"
	case unicode.Is(unicode.Dash, r):
		what, remedy = "a typographic dash", "write -"
	case unicode.IsPrint(r):
		what, remedy = "the character "+string(r), "remove it, or put it in quotes"
	}
	return fmt.Sprintf("unexpected %U, %s; %s", r, what, remedy)
}

// Escaped returns s with Go escapes in place of the characters that a terminal would not print, and of the bytes that
// are not UTF-8.
func Escaped(s string) string {
	var out strings.Builder
	for i, r := range s {
		switch {
		case r == utf8.RuneError && !strings.HasPrefix(s[i:], string(utf8.RuneError)): // a byte that is not UTF-8
			fmt.Fprintf(&out, `\x%02x`, s[i])
		case unicode.IsPrint(r):
			out.WriteRune(r)
		default:
			out.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return out.String()
}

// ScriptHead is how many bytes of a script the kernel reads to find its #! line.
const ScriptHead = 256

// DescribeBadShebang returns why the kernel cannot start a script whose first bytes are head, as a phrase such as "has Windows line
// ends". It returns "" for a valid script, and for a file that is no script.
func DescribeBadShebang(head []byte) string {
	if bytes.HasPrefix(head, []byte(bom+"#!")) {
		return "has a byte-order mark before #!; save it as UTF-8 without one"
	}

	line, _, _ := bytes.Cut(head, []byte("\n"))
	if !bytes.HasPrefix(line, []byte("#!")) || !bytes.HasSuffix(line, []byte("\r")) {
		return ""
	}
	// Some interpreters ignore a CR after their options: #!/usr/bin/perl -w.
	words := strings.FieldsFunc(string(line[2:]), func(r rune) bool { return r == ' ' || r == '\t' })
	if len(words) == 1 || len(words) == 2 && (strings.HasSuffix(words[0], "/env") || strings.HasSuffix(words[0], "sh")) {
		return "has Windows line ends (CRLF); save it with LF, or run dos2unix on it"
	}
	return ""
}

// OneLine returns s with one space in place of each run of white space.
func OneLine(s string) string { return strings.Join(strings.Fields(s), " ") }

// QuoteArgForMessage shortens and quotes an argument for a one-line message.
func QuoteArgForMessage(arg string) string {
	arg = clip.Runes(arg, 80)
	if arg == "" || strings.ContainsFunc(arg, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) || strings.ContainsRune(`"'\$`, r) }) {
		return strconv.Quote(arg)
	}
	return arg
}

// SplitList splits at commas and drops empty parts.
func SplitList(s string) []string {
	var out []string
	for part := range strings.SplitSeq(s, ",") {
		if part = strings.TrimSpace(part); part != "" {
			out = append(out, part)
		}
	}
	return out
}

// Comment returns a text as comment lines of HCL, wrapped at 100 columns.
func Comment(text string) string {
	var out strings.Builder
	line := "#"
	for word := range strings.FieldsSeq(text) {
		if word = Escaped(word); len(line)+1+len(word) > 100 && line != "#" {
			out.WriteString(line + "\n")
			line = "#  "
		}
		line += " " + word
	}
	return out.String() + line + "\n"
}
