package compose

import (
	"bytes"
	"errors"
	"io"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Bounds on a file after its aliases and variables are expanded.
const (
	maxNodes    = 100_000
	maxExpanded = 4 << 20 // bytes
	maxDepth    = 32
)

// node is a YAML value with its aliases and merge keys resolved.
type node struct {
	line    int    // of the key, if the node has one
	key     string // in its mapping
	scalar  bool   // false for null
	null    bool
	text    string
	items   []*node // of a sequence
	entries []*node // of a mapping, in the order of the file
}

// get returns an entry of a mapping, or nil. n may be nil.
func (n *node) get(key string) *node {
	if n == nil {
		return nil
	}
	for _, e := range n.entries {
		if e.key == key {
			return e
		}
	}
	return nil
}

// empty reports whether n is absent, null, [] or {}.
func (n *node) empty() bool { return n == nil || !n.scalar && len(n.items)+len(n.entries) == 0 }

// cleared reports whether n is "", [] or [""], which override a value of the image. null does not.
func (n *node) cleared() bool {
	list := n.list()
	return n != nil && !n.null && (len(list) == 0 || len(list) == 1 && list[0].scalar && strings.TrimSpace(list[0].text) == "")
}

// list returns the items of a sequence. Any other value counts as a sequence of one.
func (n *node) list() []*node {
	switch {
	case n.empty():
		return nil
	case len(n.items) > 0:
		return n.items
	}
	return []*node{n}
}

// parse reads the only document of a file.
func parse(src []byte) (*node, error) {
	if len(src) > MaxFile {
		return nil, refuse(0, "the file has more than %d KiB; split it", MaxFile>>10)
	}
	dec := yaml.NewDecoder(bytes.NewReader(src))
	root := &node{}
	for {
		var doc yaml.Node
		if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
			return root, nil
		} else if err != nil {
			return nil, syntaxError(err)
		}
		next, err := new(resolver).resolve(doc.Content[0], 0)
		switch {
		case err != nil:
			return nil, err
		case next.empty():
		case !root.empty():
			return nil, refuse(next.line, "a second YAML document begins here; %s", mergeFirst)
		default:
			root = next
		}
	}
}

var yamlLine = pattern(`^yaml: (?:line (\d+): )?`)

func syntaxError(err error) error {
	text, line := err.Error(), 0
	if m := yamlLine().FindStringSubmatch(text); m != nil {
		line, _ = strconv.Atoi(m[1]) // 0 without a line
		text = text[len(m[0]):]
	}
	text = clip(text)
	if strings.Contains(text, "cannot start any token") || strings.Contains(text, "tab character") {
		text += "; indent with spaces, and quote a value that begins with @, % or `"
	}
	return refuse(line, "invalid YAML: %s", text)
}

// resolver expands aliases within the bounds.
type resolver struct{ nodes, bytes int }

func (r *resolver) resolve(y *yaml.Node, depth int) (*node, error) {
	r.nodes++
	r.bytes += len(y.Value)
	switch {
	case r.nodes > maxNodes || r.bytes > maxExpanded:
		return nil, refuse(y.Line, "the file is too large with its aliases expanded; use fewer aliases, or split it")
	case depth > maxDepth:
		return nil, refuse(y.Line, "values are nested more than %d deep, or an alias contains itself", maxDepth)
	}
	n := &node{line: y.Line}
	switch {
	case y.Tag == "!reset" || y.Tag == "!!null":
		n.null = true
	case y.Kind == yaml.AliasNode:
		return r.resolve(y.Alias, depth+1)
	case y.Kind == yaml.MappingNode:
		return n, r.mapping(n, y, depth+1)
	case y.Kind == yaml.SequenceNode:
		for _, item := range y.Content {
			child, err := r.resolve(item, depth+1)
			if err != nil {
				return nil, err
			}
			n.items = append(n.items, child)
		}
	default:
		n.scalar, n.text = true, y.Value
	}
	return n, nil
}

// mapping fills the entries of n. Its own keys override merged ones, and an earlier merge
// overrides a later one.
func (r *resolver) mapping(n *node, y *yaml.Node, depth int) error {
	seen := map[string]int{}
	var merged []*node
	for i := 0; i+1 < len(y.Content); i += 2 {
		key, err := r.resolve(y.Content[i], depth)
		if err != nil {
			return err
		}
		value, err := r.resolve(y.Content[i+1], depth)
		if err != nil {
			return err
		}
		if y.Content[i].Tag == "!!merge" {
			merged = append(merged, value.list()...)
			continue
		}
		if first, twice := seen[key.text]; twice {
			return refuse(key.line, "the key %s is also in line %d; remove one", quote(key.text), first)
		}
		value.key, value.line, seen[key.text] = key.text, key.line, key.line
		n.entries = append(n.entries, value)
	}
	for _, m := range merged {
		if m.scalar || len(m.items) > 0 {
			return refuse(m.line, "<< merges only mappings; write <<: *NAME with the anchor of a mapping")
		}
		for _, e := range m.entries {
			if _, has := seen[e.key]; !has {
				seen[e.key], n.entries = e.line, append(n.entries, e)
			}
		}
	}
	return nil
}
