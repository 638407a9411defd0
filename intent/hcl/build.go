package hcl

import (
	"cmp"

	"github.com/hashicorp/hcl/v2"

	"github.com/ganglion-mesh/ganglion/intent"
)

// decodeBuild reads the build block of a run block.
func decodeBuild(b *block, r *intent.Run) {
	b.one("build", func(c *block, body hcl.Body) {
		c.read(body, []string{"context", "dockerfile", "inline", "target", "args", "options"}, nil)
		r.Build = &intent.Build{}
		c.str("context", &r.Build.Context)
		c.str("dockerfile", &r.Build.Dockerfile)
		c.str("inline", &r.Build.Inline)
		c.str("target", &r.Build.Target)
		c.stringMap("args", &r.Build.Args)
		c.strings("options", &r.Build.Options)
	})
}

func (s section) build(b *intent.Build) {
	if b == nil {
		return
	}
	s.block("build", func(s section) {
		s.text("context", cmp.Or(b.Context, ".")) // an empty block would be left out
		s.text("dockerfile", b.Dockerfile)
		s.text("inline", b.Inline)
		s.text("target", b.Target)
		s.object("args", b.Args)
		s.list("options", b.Options)
	})
}
