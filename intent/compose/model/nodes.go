package model

import (
	"slices"
	"strconv"
	"strings"
)

// joined returns the scalar that consists of parts.
func joined(at Pos, parts []Part) *Node {
	n := &Node{Pos: at, Scalar: true}
	var text strings.Builder
	for _, p := range parts {
		if p.Text != "" {
			text.WriteString(p.Text)
			n.Parts = append(n.Parts, p)
		}
	}
	n.Text = text.String()
	if !slices.ContainsFunc(n.Parts, func(p Part) bool { return p.Variable != "" }) {
		n.Parts = nil
	}
	return n
}

// parts returns the text of n in pieces, also if it has no variable.
func (n *Node) parts() []Part {
	if n.Parts == nil {
		return []Part{{Text: n.Text}}
	}
	return n.Parts
}

// slice returns n.Text[from:to] as a scalar.
func (n *Node) slice(from, to int) *Node {
	var parts []Part
	for _, p := range n.parts() {
		size := len(p.Text)
		if i, j := max(from, 0), min(to, size); i < j {
			p.Text, p.Piece = p.Text[i:j], p.Piece || p.Variable != "" && j-i < size
			parts = append(parts, p)
		}
		from, to = from-size, to-size
	}
	return joined(n.Pos, parts)
}

// cut is strings.Cut for a scalar. after is nil if the text does not contain sep.
func (n *Node) cut(sep string) (before, after *Node) {
	i := strings.Index(n.Text, sep)
	if i < 0 {
		return n.slice(0, len(n.Text)), nil
	}
	return n.slice(0, i), n.slice(i+len(sep), len(n.Text))
}

// rewrite changes the text of a scalar. The variables stay if the new text only adds a prefix.
func (n *Node) rewrite(text string) {
	prefix, ok := strings.CutSuffix(text, n.Text)
	if n.Text = text; !ok || n.Parts == nil {
		n.Parts = nil
	} else if prefix != "" {
		n.Parts = append([]Part{{Text: prefix}}, n.Parts...)
	}
}

// become gives n the value of v. n keeps its key and its place.
func (n *Node) become(v *Node) {
	at, key, origin := n.Pos, n.Key, n.origin
	*n = *v
	n.Pos, n.Key, n.origin = at, key, origin
}

// detach returns the value of n as a node without a key, and leaves n empty.
func (n *Node) detach() *Node {
	v := &Node{Pos: n.Pos}
	v.become(n)
	n.become(&Node{})
	return v
}

// add appends the entry key, which n must not have, and returns it.
func (n *Node) add(key string, value *Node) *Node {
	value.Key, n.Null, n.Entries = key, false, append(n.Entries, value)
	return value
}

// ensure returns the entry key. It adds an empty one if n has none.
func (n *Node) ensure(key string) *Node {
	if e := n.Get(key); e != nil {
		return e
	}
	return n.add(key, &Node{Pos: n.Pos})
}

// assume sets the entry key to text, unless it has a value.
func (n *Node) assume(key, text string) {
	if e := n.ensure(key); !e.Scalar {
		e.become(&Node{Scalar: true, Text: text})
	}
}

// remove deletes the entry key and returns it, or nil.
func (n *Node) remove(key string) *Node {
	e := n.Get(key)
	if e != nil {
		n.Entries = slices.DeleteFunc(n.Entries, func(x *Node) bool { return x == e })
	}
	return e
}

// index returns the entries of n by key.
func (n *Node) index() map[string]*Node {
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

// clone copies a tree within the bounds.
func (r *report) clone(n *Node) *Node {
	c := *n
	c.Items, c.Entries = nil, nil
	if r.spend(n.Pos, 1, len(n.Key)+len(n.Text)) {
		for _, item := range n.Items {
			c.Items = append(c.Items, r.clone(item))
		}
		for _, e := range n.Entries {
			c.Entries = append(c.Entries, r.clone(e))
		}
	}
	return &c
}

// unique keeps one node of each identity: the last one, in the place of the first.
func unique(nodes []*Node, identity func(*Node) string) []*Node {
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
