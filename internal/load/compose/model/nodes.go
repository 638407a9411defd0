package model

import (
	"slices"
	"strconv"
	"strings"
)

// joinSegments returns the scalar that consists of parts.
func joinSegments(at Pos, parts []TextSegment) *Node {
	n := &Node{Pos: at, Scalar: true}
	var text strings.Builder
	for _, p := range parts {
		if p.Text != "" {
			text.WriteString(p.Text)
			n.Parts = append(n.Parts, p)
		}
	}
	n.Text = text.String()
	if !slices.ContainsFunc(n.Parts, func(p TextSegment) bool { return p.Variable != "" }) {
		n.Parts = nil
	}
	return n
}

// parts returns the pieces of n's text. A text without variables is one piece.
func (n *Node) parts() []TextSegment {
	if n.Parts == nil {
		return []TextSegment{{Text: n.Text}}
	}
	return n.Parts
}

// slice returns n.Text[from:to] as a scalar.
func (n *Node) slice(from, to int) *Node {
	var parts []TextSegment
	for _, p := range n.parts() {
		size := len(p.Text)
		if i, j := max(from, 0), min(to, size); i < j {
			p.Text, p.Piece = p.Text[i:j], p.Piece || p.Variable != "" && j-i < size
			parts = append(parts, p)
		}
		from, to = from-size, to-size
	}
	return joinSegments(n.Pos, parts)
}

// cut is strings.Cut for a scalar. after is nil if the text does not contain sep.
func (n *Node) cut(sep string) (before, after *Node) {
	i := strings.Index(n.Text, sep)
	if i < 0 {
		return n.slice(0, len(n.Text)), nil
	}
	return n.slice(0, i), n.slice(i+len(sep), len(n.Text))
}

// setText changes the text of a scalar. Parts is kept if the new text only adds a prefix, and dropped otherwise.
func (n *Node) setText(text string) {
	prefix, ok := strings.CutSuffix(text, n.Text)
	if n.Text = text; !ok || n.Parts == nil {
		n.Parts = nil
	} else if prefix != "" {
		n.Parts = append([]TextSegment{{Text: prefix}}, n.Parts...)
	}
}

// setValue gives n the value of v. n keeps its key and its position.
func (n *Node) setValue(v *Node) {
	at, key, origin := n.Pos, n.Key, n.maskedKey
	*n = *v
	n.Pos, n.Key, n.maskedKey = at, key, origin
}

// detach returns the value of n as a node without a key, and leaves n empty.
func (n *Node) detach() *Node {
	v := &Node{Pos: n.Pos}
	v.setValue(n)
	n.setValue(&Node{})
	return v
}

// add appends value to the mapping n under key, which n must not have yet, and returns value.
func (n *Node) add(key string, value *Node) *Node {
	value.Key, n.Null, n.Entries = key, false, append(n.Entries, value)
	return value
}

// ensureEntry returns the entry of n with this key. It adds an empty one if n has none.
func (n *Node) ensureEntry(key string) *Node {
	if e := n.Get(key); e != nil {
		return e
	}
	return n.add(key, &Node{Pos: n.Pos})
}

// setDefault sets the entry with this key to text, unless it already has a scalar value.
func (n *Node) setDefault(key, text string) {
	if e := n.ensureEntry(key); !e.Scalar {
		e.setValue(&Node{Scalar: true, Text: text})
	}
}

// remove deletes the entry with this key from n and returns it, or nil.
func (n *Node) remove(key string) *Node {
	e := n.Get(key)
	if e != nil {
		n.Entries = slices.DeleteFunc(n.Entries, func(x *Node) bool { return x == e })
	}
	return e
}

// entriesByKey returns the entries of n by key.
func (n *Node) entriesByKey() map[string]*Node {
	byKey := map[string]*Node{}
	for _, e := range n.All() {
		byKey[e.Key] = e
	}
	return byKey
}

// fingerprint returns a text that is equal for equal values.
func (n *Node) fingerprint() string {
	var inner []string
	for _, e := range n.All() {
		inner = append(inner, strconv.Quote(e.Key)+e.fingerprint())
	}
	if len(n.Entries) > 0 {
		slices.Sort(inner)
	}
	return strconv.Quote(n.Text) + "(" + strings.Join(inner, "") + ")"
}

// cloneNodeWithinLimits returns a deep copy of n, and counts it against the size limits of the project.
func (r *projectReader) cloneNodeWithinLimits(n *Node) *Node {
	c := *n
	c.Items, c.Entries = nil, nil
	if r.countAgainstSizeLimits(n.Pos, 1, len(n.Key)+len(n.Text)) {
		for _, item := range n.Items {
			c.Items = append(c.Items, r.cloneNodeWithinLimits(item))
		}
		for _, e := range n.Entries {
			c.Entries = append(c.Entries, r.cloneNodeWithinLimits(e))
		}
	}
	return &c
}

// deduplicate keeps one node for each identity: the last one, at the position of the first.
func deduplicate(nodes []*Node, identity func(*Node) string) []*Node {
	var out []*Node
	place := map[string]int{}
	for _, n := range nodes {
		id := identity(n)
		if i, seen := place[id]; seen {
			out[i] = n
		} else {
			place[id], out = len(out), append(out, n)
		}
	}
	return out
}

func keyOf(n *Node) string { return n.Key }
