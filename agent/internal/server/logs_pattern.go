package server

import (
	"iter"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxLiterals bounds the searches for plain text in one chunk.
const maxLiterals = 16

// linePattern is a regular expression for lines. It is tried only on lines with one of its literals, because a search for plain
// text is many times faster.
type linePattern struct {
	*regexp.Regexp
	literals []literal // each match contains one of them; nil if no such text is known
}

type literal struct {
	text   string
	folded bool // stands for all cases, and is searched in the result of foldASCII
}

// requiredLiterals returns texts of which each match contains one, or nil.
func requiredLiterals(re *syntax.Regexp) (found []literal) {
	switch {
	case re.Op == syntax.OpLiteral:
		return literalOf(re.Rune, re.Flags&syntax.FoldCase != 0)
	case re.Op == syntax.OpCapture, re.Op == syntax.OpPlus, re.Op == syntax.OpRepeat && re.Min > 0:
		return requiredLiterals(re.Sub[0])
	case re.Op == syntax.OpConcat:
		for _, part := range re.Sub {
			if other := requiredLiterals(part); shortestLength(other) > shortestLength(found) {
				found = other
			}
		}
	case re.Op == syntax.OpAlternate:
		for _, choice := range re.Sub {
			other := requiredLiterals(choice)
			if found = append(found, other...); other == nil || len(found) > maxLiterals {
				return nil
			}
		}
	}
	return found
}

// literalOf returns the longest part of a text that matches only by its bytes. U+FFFD also matches invalid bytes, and some
// letters have a case outside ASCII, such as k and the sign for Kelvin.
func literalOf(text []rune, folded bool) []literal {
	parts := strings.FieldsFunc(string(text), func(r rune) bool {
		other := unicode.SimpleFold(r)
		return r == utf8.RuneError || folded && other != r && max(r, other, unicode.SimpleFold(other)) > unicode.MaxASCII
	})
	if len(parts) == 0 {
		return nil
	}
	longest := slices.MaxFunc(parts, func(a, b string) int { return len(a) - len(b) })
	if folded {
		longest = foldASCII(longest)
	}
	return []literal{{longest, folded}}
}

func shortestLength(literals []literal) (length int) {
	for i, l := range literals {
		if i == 0 || len(l.text) < length {
			length = len(l.text)
		}
	}
	return length
}

// foldASCII gives both cases of each ASCII letter the same byte. It changes other bytes too, but moves none.
func foldASCII(text string) string {
	folded := []byte(text)
	for i := range folded {
		folded[i] |= 'a' - 'A'
	}
	return string(folded)
}

// matchingLines returns the lines of text that match. Each ends with a newline, so that no two of them run together.
func (p *linePattern) matchingLines(text string) (found []byte) {
	for line := range p.candidateLines(text) {
		if line = strings.TrimSuffix(line, "\n"); p.MatchString(strings.TrimSuffix(line, "\r")) {
			found = append(append(found, line...), '\n')
		}
	}
	return found
}

// candidateLines yields the lines of text in which one of the literals begins.
func (p *linePattern) candidateLines(text string) iter.Seq[string] {
	if p.literals == nil {
		return strings.Lines(text)
	}
	var starts []int
	var folded string
	for _, l := range p.literals {
		searched := text
		if l.folded {
			if folded == "" {
				folded = foldASCII(text)
			}
			searched = folded
		}
		for from := 0; ; {
			i := strings.Index(searched[from:], l.text)
			if i < 0 {
				break
			}
			starts = append(starts, strings.LastIndexByte(text[:from+i], '\n')+1)
			from = endOfLine(text, from+i)
		}
	}

	slices.Sort(starts)
	return func(yield func(string) bool) {
		for _, start := range slices.Compact(starts) {
			if !yield(text[start:endOfLine(text, start)]) {
				return
			}
		}
	}
}

// endOfLine returns the index behind the line of text[i].
func endOfLine(text string, i int) int {
	if n := strings.IndexByte(text[i:], '\n'); n >= 0 {
		return i + n + 1
	}
	return len(text)
}
