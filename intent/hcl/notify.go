package hcl

import "github.com/ganglion-mesh/ganglion/intent"

func decodeNotify(b top) intent.Notify {
	b.read(b.body, []string{"url", "url_secret", "format", "after"}, nil)
	n := intent.Notify{Name: b.name}
	b.str("url", &n.URL)
	b.str("url_secret", &n.URLSecret)
	b.str("format", (*string)(&n.Format))
	b.span("after", &n.After)
	return n
}

func (s section) notify(n intent.Notify) {
	s.text("url", n.URL)
	s.text("url_secret", n.URLSecret)
	s.text("format", string(n.Format))
	s.span("after", n.After)
}
