package model

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
)

// invalid fails with a sentence about the value that lengthen is at.
func (d *document) invalid(n *Node, format string, args ...any) {
	d.fail(n.Pos, "%s %s", d.where, fmt.Sprintf(format, args...))
}

func (d *document) boolean(n *Node) {
	switch strings.ToLower(n.Text) {
	case "true", "y", "yes", "on":
		n.rewrite("true")
	case "false", "n", "no", "off":
		n.rewrite("false")
	default:
		d.invalid(n, "is %s; write true or false", n.quoted())
	}
}

func (d *document) integer(n *Node) {
	number, err := strconv.ParseInt(cmp.Or(n.number, n.Text), 10, 64)
	if err != nil {
		d.invalid(n, "is %s; write a whole number", n.quoted())
	}
	n.rewrite(strconv.FormatInt(number, 10))
}

// fileMode spells a mode in octal. Compose reads a YAML number by its value, and a text as octal.
func (d *document) fileMode(n *Node) {
	mode, err := strconv.ParseUint(strings.TrimPrefix(n.Text, "0o"), 8, 32)
	if n.number != "" {
		mode, err = strconv.ParseUint(n.number, 10, 32)
	}
	if err != nil {
		d.invalid(n, "is %s; write an octal mode such as 0440", n.quoted())
	}
	n.rewrite(fmt.Sprintf("0%o", mode))
}

// typed gives a YAML number or boolean the spelling that it has in a container.
func (d *document) typed(n *Node) {
	if n.number == "" {
		return
	}
	if !strings.EqualFold(n.number, n.Text) {
		d.warn(n.Pos, "%s is a number in YAML, and Compose spells it differently; quote the value to keep it as it is", d.where)
	}
	n.rewrite(n.number)
}

// keyed turns the items of a list into entries. split returns the key and the value for an item.
func (d *document) keyed(n *Node, split func(item *Node) (key, value *Node)) {
	if n.Scalar {
		n.Items = []*Node{n.detach()}
	}
	for _, item := range n.Items {
		if !item.Scalar {
			d.invalid(item, "has an item that is not a text; quote an item that has a colon and a space")
			return
		}
		key, value := split(item)
		if value == nil {
			value = &Node{Pos: item.Pos, Null: true}
		}
		if key.Parts != nil {
			value.origin = key.masked()
		}
		n.add(key.Text, value)
	}
	n.Items = nil
}

// pairs reads a list of NAME=VALUE.
func (d *document) pairs(n *Node) {
	d.keyed(n, func(item *Node) (key, value *Node) {
		if key, value = item.cut("="); strings.HasSuffix(key.Text, " ") {
			d.invalid(item, "has a space after the name %s; write NAME=VALUE", key.quoted())
		}
		return key, value
	})
	n.Entries = slices.DeleteFunc(unique(n.Entries, keyOf), func(e *Node) bool { return e.Key == "" && e.Null })
}

// names reads a list of names.
func (d *document) names(n *Node) {
	d.keyed(n, func(item *Node) (key, value *Node) { return item, nil })
	n.Entries = unique(n.Entries, keyOf)
}

func (d *document) dependencies(n *Node) {
	if len(n.Entries) == 0 {
		d.names(n)
		for _, e := range n.Entries {
			completeDependency(e)
		}
	}
}

func completeDependency(n *Node) {
	n.assume("condition", "service_started")
	n.assume("required", "true")
}

// hosts reads a list of NAME=ADDRESS or NAME:ADDRESS.
func (d *document) hosts(n *Node) {
	d.keyed(n, func(item *Node) (key, value *Node) {
		if key, value = item.cut("="); value == nil {
			key, value = item.cut(":")
		}
		addresses := &Node{Pos: item.Pos}
		for address := range strings.SplitSeq(value.String(), ",") {
			addresses.Items = append(addresses.Items, &Node{Pos: item.Pos, Scalar: true, Text: address})
		}
		if value == nil || key.Text == "" || strings.Contains(key.Text, ":") {
			d.invalid(item, "has %s; write NAME=ADDRESS", item.quoted())
		}
		d.spend(item.Pos, len(addresses.Items), 0)
		return key, addresses
	})
	first := map[string]*Node{}
	n.Entries = slices.DeleteFunc(n.Entries, func(e *Node) bool {
		for _, address := range append([]*Node{e}, e.Items...) {
			address.rewrite(unbracketed(address.Text))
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

func ulimit(_ *document, n *Node) {
	if n.Scalar {
		both := n.detach()
		n.add("soft", new(*both))
		n.add("hard", both)
	}
}

func shellTest(_ *document, n *Node) {
	if n.Scalar {
		n.Items = []*Node{{Pos: n.Pos, Scalar: true, Text: "CMD-SHELL"}, n.detach()}
	}
}

func withoutEmpty(_ *document, n *Node) {
	n.Items = slices.DeleteFunc(n.Items, func(item *Node) bool { return item.Text == "" })
}

// external reads the old syntax external: {name: NAME}.
func (d *document) external(n *Node) {
	external := n.Get("external")
	if external == nil || external.tag != "!!map" {
		return
	}
	if name := external.Get("name"); name != nil && n.Get("name") == nil {
		n.add("name", name)
	}
	external.become(&Node{Scalar: true, Text: "true"})
}

func (d *document) device(n *Node) {
	if !n.Scalar {
		return
	}
	if strings.Count(n.Text, ":") > 2 {
		d.invalid(n, "has %s; write SOURCE:TARGET:PERMISSIONS", n.quoted())
	}
	f := append(strings.Split(n.detach().Text, ":"), "", "")
	n.assume("source", f[0])
	n.assume("target", cmp.Or(f[1], f[0]))
	n.assume("permissions", cmp.Or(f[2], "rwm"))
}

// target returns the path in the container of an item of secrets or configs.
func target(n *Node, section string) string {
	name := cmp.Or(n.Get("target").String(), n.Get("source").String())
	switch {
	case path.IsAbs(name):
		return name
	case section == "secrets":
		return "/run/secrets/" + name
	}
	return "/" + name
}
