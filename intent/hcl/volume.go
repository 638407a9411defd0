package hcl

import (
	"github.com/hashicorp/hcl/v2"

	"github.com/ganglion-mesh/ganglion/intent"
)

func decodeVolume(b *block, body hcl.Body) (v intent.Volume) {
	b.read(body, []string{"path", "on_loss", "shared", "from", "subdir", "read_only", "source"}, []string{"mirror", "backup"})
	b.str("path", &v.Path)
	b.str("on_loss", &v.OnLoss)
	b.boolean("shared", &v.Shared)
	b.str("from", &v.From)
	b.str("subdir", &v.Subdir)
	b.boolean("read_only", &v.ReadOnly)
	b.str("source", &v.Source)
	b.one("mirror", func(c *block, body hcl.Body) {
		c.read(body, []string{"every", "hosts", "max_pause", "lost_after", "max_age"}, nil)
		v.Mirror = &intent.Mirror{}
		c.parsed("every", &v.Mirror.Every)
		c.whole("hosts", &v.Mirror.Hosts, true)
		c.parsed("max_pause", &v.Mirror.MaxPause)
		c.parsed("lost_after", &v.Mirror.LostAfter)
		c.parsed("max_age", &v.Mirror.MaxAge)
	})
	b.one("backup", func(c *block, body hcl.Body) {
		c.read(body, []string{"to", "schedule"}, []string{"keep"})
		v.Backup = &intent.Backup{}
		c.str("to", &v.Backup.To)
		c.str("schedule", &v.Backup.Schedule)
		decodeKeep(c, &v.Backup.Keep)
	})
	return v
}

// decodeKeep reads the keep block of b.
func decodeKeep(b *block, k *intent.Keep) {
	b.one("keep", func(c *block, body hcl.Body) {
		c.read(body, []string{"last", "hourly", "daily", "weekly", "monthly", "yearly"}, nil)
		c.whole("last", &k.Last, true)
		c.whole("hourly", &k.Hourly, true)
		c.whole("daily", &k.Daily, true)
		c.whole("weekly", &k.Weekly, true)
		c.whole("monthly", &k.Monthly, true)
		c.whole("yearly", &k.Yearly, true)
	})
}

func (s section) volume(v intent.Volume) {
	s.text("path", v.Path)
	s.text("on_loss", v.OnLoss)
	s.flag("shared", v.Shared)
	s.text("from", v.From)
	s.text("subdir", v.Subdir)
	s.flag("read_only", v.ReadOnly)
	s.text("source", v.Source)
	if m := v.Mirror; m != nil {
		s := section{s.body.AppendNewBlock("mirror", nil).Body()} // also if it is empty
		s.span("every", m.Every)
		s.whole("hosts", m.Hosts)
		s.span("max_pause", m.MaxPause)
		s.span("lost_after", m.LostAfter)
		s.span("max_age", m.MaxAge)
	}
	if b := v.Backup; b != nil {
		s.block("backup", func(s section) {
			s.text("to", b.To)
			s.text("schedule", b.Schedule)
			s.keep(b.Keep)
		})
	}
}

func (s section) keep(k intent.Keep) {
	s.block("keep", func(s section) {
		s.whole("last", k.Last)
		s.whole("hourly", k.Hourly)
		s.whole("daily", k.Daily)
		s.whole("weekly", k.Weekly)
		s.whole("monthly", k.Monthly)
		s.whole("yearly", k.Yearly)
	})
}
