package model

import "strings"

// words splits a command as Compose does: at white space, with the quotes and backslashes of a
// shell, up to the first operator of a shell.
func (d *document) words(n *Node) {
	if !n.Scalar {
		return
	}
	line := n.detach()
	s := splitter{at: n.Pos}
scan:
	for _, part := range line.parts() {
		s.begin(part)
		for i := range len(part.Text) {
			if !s.read(part.Text[i]) {
				break scan
			}
		}
	}
	s.endWord()
	switch {
	case s.operator == '(':
		d.invalid(n, "has a parenthesis outside of quotes; quote it, or write the command as a list")
	case s.escaped || s.quote != 0:
		d.invalid(n, "has a quote that is not closed; close it, or write the command as a list")
	case s.operator != 0:
		d.warn(n.Pos, `%s ends at its first ; & | < or >, as in Compose, which starts no shell; write sh -c "…" to run all of it`, d.where)
	}
	d.spend(n.Pos, len(s.words), 0)
	n.Items = s.words
}

// splitter reads a command byte by byte, and keeps the part that each byte comes from.
type splitter struct {
	at       Pos
	words    []*Node
	parts    []Part // of the current word
	source   Part   // that is being read
	text     []byte // of the current word, from source
	begun    bool   // there is a current word, perhaps an empty one
	first    byte   // of the current word
	last     byte
	quote    byte // that ends the current quotation
	escaped  bool
	operator byte // that has ended the command
}

// begin goes on to the next part.
func (s *splitter) begin(next Part) {
	if p := s.source; len(s.text) > 0 {
		p.Text, p.Piece = string(s.text), p.Piece || p.Variable != "" && len(s.text) < len(p.Text)
		s.parts = append(s.parts, p)
	}
	s.source, s.text = next, s.text[:0]
}

func (s *splitter) endWord() {
	if s.begin(s.source); s.begun {
		s.words = append(s.words, joined(s.at, s.parts))
	}
	s.parts, s.begun, s.first, s.last = nil, false, 0, 0
}

// read takes one byte, and reports whether the command goes on.
func (s *splitter) read(c byte) bool {
	switch {
	case s.escaped:
		s.escaped = false
	case c == '\\' && s.quote != '\'':
		s.escaped = true
		return true
	case (c == '"' || c == '\'') && (s.quote == 0 || s.quote == c):
		s.quote, s.begun = s.quote^c, true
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
		s.begun = s.begun && (c != '>' || s.first < '0' || s.first > '9') // 2> is one operator
		return false
	}
	if s.first == 0 {
		s.first = c
	}
	s.text, s.last, s.begun = append(s.text, c), c, true
	return true
}
