package model

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
)

// failAtCurrentPath fails with a message that begins with the path of the value being processed.
func (d *document) failAtCurrentPath(n *Node, format string, args ...any) {
	d.fail(n.Pos, "%s %s", d.currentPath, fmt.Sprintf(format, args...))
}

func (d *document) normalizeBool(n *Node) {
	switch strings.ToLower(n.Text) {
	case "true", "y", "yes", "on":
		n.setText("true")
	case "false", "n", "no", "off":
		n.setText("false")
	default:
		d.failAtCurrentPath(n, "is %s; write true or false", n.quoted())
	}
}

func (d *document) normalizeInt(n *Node) {
	number, err := strconv.ParseInt(cmp.Or(n.number, n.Text), 10, 64)
	if err != nil {
		d.failAtCurrentPath(n, "is %s; write a whole number", n.quoted())
	}
	n.setText(strconv.FormatInt(number, 10))
}

// normalizeFileMode rewrites a mode in octal. Compose reads a YAML number by its value, and a string as octal.
func (d *document) normalizeFileMode(n *Node) {
	mode, err := strconv.ParseUint(strings.TrimPrefix(n.Text, "0o"), 8, 32)
	if n.number != "" {
		mode, err = strconv.ParseUint(n.number, 10, 32)
	}
	if err != nil {
		d.failAtCurrentPath(n, "is %s; write an octal mode such as 0440", n.quoted())
	}
	n.setText(fmt.Sprintf("0%o", mode))
}

// normalizeScalar rewrites a YAML number or boolean as Compose passes it to a container: 1.10 becomes 1.1.
func (d *document) normalizeScalar(n *Node) {
	if n.number == "" {
		return
	}
	if !strings.EqualFold(n.number, n.Text) {
		d.warn(n.Pos, "%s is a number in YAML, and Compose spells it differently; quote the value to keep it as it is", d.currentPath)
	}
	n.setText(n.number)
}

// itemsToEntries turns the items of a list into the entries of a mapping. split returns the key and the value for an item.
func (d *document) itemsToEntries(n *Node, split func(item *Node) (key, value *Node)) {
	if n.Scalar {
		n.Items = []*Node{n.detach()}
	}
	for _, item := range n.Items {
		if !item.Scalar {
			d.failAtCurrentPath(item, "has an item that is not a text; quote an item that has a colon and a space")
			return
		}
		key, value := split(item)
		if value == nil {
			value = &Node{Pos: item.Pos, Null: true}
		}
		if key.Parts != nil {
			value.maskedKey = key.textWithVariablesMasked()
		}
		n.add(key.Text, value)
	}
	n.Items = nil
}

// expandPairs turns a list of NAME=VALUE into a mapping.
func (d *document) expandPairs(n *Node) {
	d.itemsToEntries(n, func(item *Node) (key, value *Node) {
		if key, value = item.cut("="); strings.HasSuffix(key.Text, " ") {
			d.failAtCurrentPath(item, "has a space after the name %s; write NAME=VALUE", key.quoted())
		}
		return key, value
	})
	n.Entries = slices.DeleteFunc(deduplicate(n.Entries, keyOf), func(e *Node) bool { return e.Key == "" && e.Null })
}

// expandNames turns a list of names into a mapping with null values.
func (d *document) expandNames(n *Node) {
	d.itemsToEntries(n, func(item *Node) (key, value *Node) { return item, nil })
	n.Entries = deduplicate(n.Entries, keyOf)
}

func (d *document) expandDependencies(n *Node) {
	if len(n.Entries) == 0 {
		d.expandNames(n)
		for _, e := range n.Entries {
			addDependencyDefaults(e)
		}
	}
}

func addDependencyDefaults(n *Node) {
	n.setDefault("condition", "service_started")
	n.setDefault("required", "true")
}

// expandHosts turns a list of NAME=ADDRESS or NAME:ADDRESS into a mapping from each name to its addresses.
func (d *document) expandHosts(n *Node) {
	d.itemsToEntries(n, func(item *Node) (key, value *Node) {
		if key, value = item.cut("="); value == nil {
			key, value = item.cut(":")
		}
		addresses := &Node{Pos: item.Pos}
		for address := range strings.SplitSeq(value.String(), ",") {
			addresses.Items = append(addresses.Items, &Node{Pos: item.Pos, Scalar: true, Text: address})
		}
		if value == nil || key.Text == "" || strings.Contains(key.Text, ":") {
			d.failAtCurrentPath(item, "has %s; write NAME=ADDRESS", item.quoted())
		}
		d.countAgainstSizeLimits(item.Pos, len(addresses.Items), 0)
		return key, addresses
	})

	// Merge the entries of a name that is listed more than once.
	first := map[string]*Node{}
	n.Entries = slices.DeleteFunc(n.Entries, func(e *Node) bool {
		for _, address := range append([]*Node{e}, e.Items...) {
			address.setText(unbracketed(address.Text))
		}
		if host := first[e.Key]; host != nil {
			host.Items = append(host.Items, e.Items...)
			return true
		}
		first[e.Key] = e
		return false
	})
}

func unbracketed(address string) string {
	if len(address) > 2 && address[0] == '[' && address[len(address)-1] == ']' {
		return address[1 : len(address)-1]
	}
	return address
}

func expandUlimit(_ *document, n *Node) {
	if n.Scalar {
		both := n.detach()
		n.add("soft", new(*both))
		n.add("hard", both)
	}
}

func expandShellTest(_ *document, n *Node) {
	if n.Scalar {
		n.Items = []*Node{{Pos: n.Pos, Scalar: true, Text: "CMD-SHELL"}, n.detach()}
	}
}

func removeEmptyItems(_ *document, n *Node) {
	n.Items = slices.DeleteFunc(n.Items, func(item *Node) bool { return item.Text == "" })
}

// expandExternal rewrites the old syntax external: {name: NAME} to external: true and name: NAME.
func (d *document) expandExternal(n *Node) {
	external := n.Get("external")
	if external == nil || external.tag != "!!map" {
		return
	}
	if name := external.Get("name"); name != nil && n.Get("name") == nil {
		n.add("name", name)
	}
	external.setValue(&Node{Scalar: true, Text: "true"})
}

func (d *document) expandDevice(n *Node) {
	if !n.Scalar {
		return
	}
	if strings.Count(n.Text, ":") > 2 {
		d.failAtCurrentPath(n, "has %s; write SOURCE:TARGET:PERMISSIONS", n.quoted())
	}
	f := append(strings.Split(n.detach().Text, ":"), "", "")
	n.setDefault("source", f[0])
	n.setDefault("target", cmp.Or(f[1], f[0]))
	n.setDefault("permissions", cmp.Or(f[2], "rwm"))
}

// fileTarget returns the path in the container of an item of secrets or configs.
func fileTarget(n *Node, section string) string {
	name := cmp.Or(n.Get("target").String(), n.Get("source").String())
	switch {
	case path.IsAbs(name):
		return name
	case section == "secrets":
		return "/run/secrets/" + name
	}
	return "/" + name
}
