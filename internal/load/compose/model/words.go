package model

import "strings"

// splitCommand splits a command string into words as Compose does. It splits at white space, honours shell quotes and
// backslashes, and stops at the first shell operator.
func (d *document) splitCommand(n *Node) {
	if !n.Scalar {
		return
	}
	line := n.detach()
	s := wordSplitter{pos: n.Pos}
scan:
	for _, part := range line.parts() {
		s.beginPart(part)
		for i := range len(part.Text) {
			if !s.readByte(part.Text[i]) {
				break scan
			}
		}
	}
	s.endWord()

	switch {
	case s.operator == '(':
		d.failAtCurrentPath(n, "has a parenthesis outside of quotes; quote it, or write the command as a list")
	case s.escaped || s.quote != 0:
		d.failAtCurrentPath(n, "has a quote that is not closed; close it, or write the command as a list")
	case s.operator != 0:
		d.warn(n.Pos, `%s ends at its first ; & | < or >, as in Compose, which starts no shell; write sh -c "…" to run all of it`, d.currentPath)
	}
	d.countAgainstSizeLimits(n.Pos, len(s.words), 0)
	n.Items = s.words
}

// wordSplitter splits a command byte by byte, and remembers which TextSegment each byte comes from.
type wordSplitter struct {
	pos      Pos
	words    []*Node
	parts    []TextSegment // the finished parts of the current word
	source   TextSegment   // the input segment being read: literal text, or the value of one variable
	text     []byte        // the bytes of the current word that were read from the current TextSegment
	inWord   bool          // there is a current word, perhaps an empty one
	first    byte          // the first byte of the current word
	last     byte
	quote    byte // the byte that ends the current quotation; 0 outside of quotes
	escaped  bool
	operator byte // the shell operator that ended the command, or 0
}

// beginPart finishes the current part of the word, and starts reading the given TextSegment.
func (s *wordSplitter) beginPart(next TextSegment) {
	if p := s.source; len(s.text) > 0 {
		p.Text, p.Piece = string(s.text), p.Piece || p.Variable != "" && len(s.text) < len(p.Text)
		s.parts = append(s.parts, p)
	}
	s.source, s.text = next, s.text[:0]
}

func (s *wordSplitter) endWord() {
	if s.beginPart(s.source); s.inWord {
		s.words = append(s.words, joinSegments(s.pos, s.parts))
	}
	s.parts, s.inWord, s.first, s.last = nil, false, 0, 0
}

// readByte consumes one byte, and reports whether the command goes on.
func (s *wordSplitter) readByte(c byte) bool {
	switch {
	case s.escaped:
		s.escaped = false
	case c == '\\' && s.quote != '\'':
		s.escaped = true
		return true
	case (c == '"' || c == '\'') && (s.quote == 0 || s.quote == c):
		s.quote, s.inWord = s.quote^c, true
		return true
	case s.quote != 0:
		if c == s.quote {
			s.quote = 0
		}
	case strings.IndexByte(" \t\r\n", c) >= 0:
		s.endWord()
		return true
	case c == '`':
		s.quote = c
	case c == '(' && s.last == '$':
		s.quote = ')'
	case strings.IndexByte(";&|<>()", c) >= 0:
		if s.operator = c; c == ')' {
			s.operator = '('
		}
		s.inWord = s.inWord && (c != '>' || s.first < '0' || s.first > '9') // drop a file descriptor number, as in 2>: it belongs to the operator
		return false
	}

	if s.first == 0 {
		s.first = c
	}
	s.text, s.last, s.inWord = append(s.text, c), c, true
	return true
}
