package model

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// parseYAML returns the documents of a file that are not empty, with their aliases and merge keys resolved.
func (r *projectReader) parseYAML(file, text string) []*Node {
	var docs []*Node
	for dec := yaml.NewDecoder(strings.NewReader(text)); r.err == nil; {
		var doc yaml.Node
		if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
			return docs
		} else if err != nil {
			r.failSyntax(file, text, err)
			break
		}
		switch root := r.resolveNode(file, doc.Content[0], 0); {
		case len(root.Entries) > 0:
			docs = append(docs, root)
		case !root.Empty():
			r.fail(root.Pos, "this is not a Compose file; it must be a mapping with the key services")
		}
	}
	return nil
}

var (
	yamlLine = lazyregexp.New(`^yaml: (?:line (\d+): )?`)
	// pasteArtifact matches what copying from a web page leaves in a file: a code fence, or a non-breaking space where
	// YAML needs a plain one.
	pasteArtifact = lazyregexp.New("(?m)^```|^[ -]*(?:[\\w.-]+:)?\u00a0")
)

func (r *projectReader) failSyntax(file, src string, err error) {
	text, at := err.Error(), Pos{File: file}
	if m := yamlLine().FindStringSubmatch(text); m != nil {
		at.Line, _ = strconv.Atoi(m[1]) // 0 if the YAML error names no line
		text = text[len(m[0]):]
	}
	text = clip.Quoted(text)
	if m := pasteArtifact().FindStringIndex(src); m != nil {
		at.Line, text = 1+strings.Count(src[:m[0]], "\n"), "the line has a non-breaking space; write a plain space"
		if src[m[0]] == '`' {
			text = "the line is a code fence of Markdown; remove it"
		}
	} else if strings.Contains(text, "cannot start any token") || strings.Contains(text, "tab character") {
		text += "; indent with spaces, and quote a value that begins with @, % or `"
	}
	r.fail(at, "invalid YAML: %s", text)
}

func (r *projectReader) resolveNode(file string, y *yaml.Node, depth int) *Node {
	n := &Node{Pos: Pos{file, y.Line}, tag: y.Tag}
	if depth > maxDepth {
		r.fail(n.Pos, "values are nested more than %d deep, or an alias contains itself", maxDepth)
	}

	switch {
	case !r.countAgainstSizeLimits(n.Pos, 1, len(y.Value)):
	case y.Kind == yaml.AliasNode:
		return r.resolveNode(file, y.Alias, depth+1)
	case y.Kind == yaml.MappingNode:
		r.resolveMapping(n, y, depth+1)
	case y.Kind == yaml.SequenceNode:
		for _, item := range y.Content {
			if child := r.resolveNode(file, item, depth+1); child.tag != "!reset" {
				n.Items = append(n.Items, child)
			}
		}
	case y.Tag == "!!null":
		n.Null = true
	default:
		n.Scalar, n.Text = true, y.Value
		var typed any
		if (y.Tag == "!!int" || y.Tag == "!!float" || y.Tag == "!!bool") && y.Decode(&typed) == nil {
			n.number = fmt.Sprint(typed)
		}
	}
	return n
}

// resolveMapping fills n with the entries of the YAML mapping y. The mapping's own keys override those merged with <<,
// and an earlier merge overrides a later one.
func (r *projectReader) resolveMapping(n *Node, y *yaml.Node, depth int) {
	seen := map[string]int{}
	var merged []*Node
	for i := 0; i+1 < len(y.Content); i += 2 {
		key, value := r.resolveNode(n.File, y.Content[i], depth), r.resolveNode(n.File, y.Content[i+1], depth)
		switch first, twice := seen[key.Text]; {
		case key.tag == "!!merge" && value.tag == "!!seq":
			merged = append(merged, value.Items...)
		case key.tag == "!!merge":
			merged = append(merged, value)
		case twice:
			r.fail(key.Pos, "the key %s is also in line %d; remove one", key.quoted(), first)
		default:
			value.Pos, seen[key.Text] = key.Pos, key.Line
			n.add(key.Text, value)
		}
	}

	for _, m := range merged {
		if m.Scalar || len(m.Items) > 0 {
			r.fail(m.Pos, "<< merges only mappings; write <<: *NAME with the anchor of a mapping")
		}
		for _, e := range m.Entries {
			if _, has := seen[e.Key]; !has {
				seen[e.Key], n.Entries = e.Line, append(n.Entries, e)
			}
		}
	}
}
