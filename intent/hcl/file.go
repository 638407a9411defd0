package hcl

import (
	"maps"
	"slices"

	"github.com/hashicorp/hcl/v2"

	"github.com/ganglion-mesh/ganglion/intent"
)

// decodeFiles reads the file and mount blocks.
func decodeFiles(b *block, a *intent.App) {
	b.keyed("file", "files", func(c *block, body hcl.Body) {
		c.read(body, []string{"source", "content", "mode", "owner", "writable", "on_change"}, nil)
		var f intent.File
		c.str("source", &f.Source)
		c.str("content", &f.Content)
		c.str("mode", &f.Mode)
		c.str("owner", &f.Owner)
		c.boolean("writable", &f.Writable)
		c.str("on_change", &f.OnChange)
		put(&a.Files, c.name, f)
	})
	b.keyed("mount", "mounts", func(c *block, body hcl.Body) {
		c.read(body, []string{"host", "read_only", "optional"}, nil)
		var m intent.Mount
		c.str("host", &m.Host)
		c.boolean("read_only", &m.ReadOnly)
		c.boolean("optional", &m.Optional)
		put(&a.Mounts, c.name, m)
	})
}

// files writes the blocks of decodeFiles.
func (s section) files(a intent.App) {
	for _, path := range slices.Sorted(maps.Keys(a.Files)) {
		f := a.Files[path]
		s.labelled("file", path, func(s section) {
			s.text("source", f.Source)
			s.text("content", f.Content)
			s.text("mode", f.Mode)
			s.text("owner", f.Owner)
			s.flag("writable", f.Writable)
			s.text("on_change", f.OnChange)
		})
	}
	for _, path := range slices.Sorted(maps.Keys(a.Mounts)) {
		m := a.Mounts[path]
		s.labelled("mount", path, func(s section) {
			s.text("host", m.Host)
			s.flag("read_only", m.ReadOnly)
			s.flag("optional", m.Optional)
		})
	}
}
